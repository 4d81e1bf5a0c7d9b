/* Replace the bodies of the three functions with calls of your library, and give it the driver of harness.h.
 *
 * Until then they are a small, sound store: all values in one checked record, written to the next sector in turn.
 */
#include "harness.h"

#include <string.h>

static struct record {
    uint32_t generation;
    uint8_t sizes[KEY_COUNT], values[KEY_COUNT][MAX_VALUE_BYTES];
    uint32_t check;
} newest;

static uint32_t compute_check(const struct record *record) {
    uint32_t check = 2166136261u;
    for (size_t at = 0; at < offsetof(struct record, check); at++)
        check = (check ^ ((const uint8_t *)record)[at]) * 16777619u;
    return check;
}

int store_mount(void) {
    for (size_t address = 0; address < FLASH_BYTES; address += SECTOR_BYTES) {
        struct record record;
        if (flash_read(address, &record, sizeof record)) return -1;
        if (record.check == compute_check(&record) && record.generation > newest.generation) newest = record;
    }
    return 0;
}

int store_save(int key, const char *name, const void *value, size_t size) {
    (void)name;
    size_t address = ++newest.generation % SECTOR_COUNT * SECTOR_BYTES;
    newest.sizes[key] = (uint8_t)size;
    memcpy(newest.values[key], value, size);
    newest.check = compute_check(&newest);
    return flash_erase(address, SECTOR_BYTES) || flash_program(address, &newest, sizeof newest);
}

int store_load(int key, const char *name, void *value, size_t capacity) {
    (void)name;
    memcpy(value, newest.values[key], capacity);
    return newest.sizes[key];
}
