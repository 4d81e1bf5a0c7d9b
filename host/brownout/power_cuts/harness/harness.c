/* The flash driver and the workload. It saves several keys until the store has been round its sectors. */
#include "harness.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#ifndef MAX_SAVES
#define MAX_SAVES 1000
#endif

static int flash_file;
static const uint8_t *cells; /* mapped for reading, which is quick; each change is one call that Brownout sees */
static int erase_count;      /* of sectors that held something */

static int is_inside(size_t address, size_t size) { return address <= FLASH_BYTES && size <= FLASH_BYTES - address; }

int flash_read(size_t address, void *data, size_t size) {
    if (!is_inside(address, size)) return -1;
    memcpy(data, cells + address, size);
    return 0;
}

int flash_program(size_t address, const void *data, size_t size) {
    static uint8_t result[FLASH_BYTES];
    if (!is_inside(address, size)) return -1;
    /* A driver that just writes the data would raise bits, and hide a store that programs over old ones. */
    for (size_t at = 0; at < size; at++) result[at] = cells[address + at] & ((const uint8_t *)data)[at];
    return pwrite(flash_file, result, size, (off_t)address) == (ssize_t)size ? 0 : -1;
}

int flash_erase(size_t address, size_t size) {
    static uint8_t ones[SECTOR_BYTES];
    if (!is_inside(address, size) || address % SECTOR_BYTES || size % SECTOR_BYTES) return -1;
    memset(ones, 0xff, sizeof ones);
    for (size_t at = address; at < address + size; at += SECTOR_BYTES) {
        erase_count += memcmp(cells + at, ones, sizeof ones) != 0;
        if (pwrite(flash_file, ones, sizeof ones, (off_t)at) != (ssize_t)sizeof ones) return -1;
    }
    return 0;
}

static struct setting {
    char name[16];
    int size;
    uint8_t bytes[MAX_VALUE_BYTES];
} settings[KEY_COUNT];
static uint32_t random_state;

static uint32_t random_below(uint32_t limit) {
    random_state = random_state * 1664525u + 1013904223u;
    return (random_state >> 12) % limit;
}

static void report(const char *word, const struct setting *setting) {
    printf("%s %s ", word, setting->name);
    for (int at = 0; at < setting->size && at < MAX_VALUE_BYTES; at++) printf("%02x", setting->bytes[at]);
    printf("%s\n", setting->size > MAX_VALUE_BYTES ? "..." : "");
}

static struct setting load(int key) {
    struct setting setting = settings[key];
    setting.size = store_load(key, setting.name, setting.bytes, sizeof setting.bytes);
    if (setting.size < 0) setting.size = 0;
    return setting;
}

static void save(int key) {
    struct setting *setting = &settings[key];
    setting->size = MIN_VALUE_BYTES + (int)random_below(MAX_VALUE_BYTES - MIN_VALUE_BYTES + 1);
    for (int at = 0; at < setting->size; at++) setting->bytes[at] = (uint8_t)random_below(256);
    report("saving", setting);
    int error = store_save(key, setting->name, setting->bytes, (size_t)setting->size);
    if (error) printf("%s cannot be saved: error %d\n", setting->name, error), exit(1);
    report("promised", setting);
}

/* A loss shows at once, before a later save can cover it up. */
static void read_back(void) {
    for (int key = 0; key < KEY_COUNT; key++) {
        struct setting stored = load(key);
        size_t size = stored.size < MAX_VALUE_BYTES ? (size_t)stored.size : MAX_VALUE_BYTES;
        if (stored.size == settings[key].size && !memcmp(stored.bytes, settings[key].bytes, size)) continue;
        report(stored.size ? "wrong value of" : "no value of", &stored);
        exit(1);
    }
}

int main(int argc, char **argv) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    flash_file = argc == 2 ? open(argv[1], O_RDWR) : -1;
    if (flash_file < 0 || lseek(flash_file, 0, SEEK_END) != FLASH_BYTES) {
        printf("run it with --run '%s {flash}' --flash %d --sector %d\n", argv[0], FLASH_BYTES, SECTOR_BYTES);
        return 2;
    }
    cells = mmap(NULL, FLASH_BYTES, PROT_READ, MAP_SHARED, flash_file, 0);
    if (cells == MAP_FAILED) return perror("mmap"), 2;
    /* The values depend on the flash: a start repeats exactly, but never saves again what a cut has torn. */
    for (size_t at = 0; at < FLASH_BYTES; at++) random_state = (random_state ^ cells[at]) * 16777619u;

    int error = store_mount();
    if (error) return printf("the store cannot be mounted: error %d\n", error), 1;
    for (int key = 0; key < KEY_COUNT; key++) {
        snprintf(settings[key].name, sizeof settings[key].name, "key%d", key);
        settings[key] = load(key);
        if (settings[key].size) report("found", &settings[key]);
    }
    erase_count = 0;
    for (int count = 0; count < KEY_COUNT || (count < MAX_SAVES && erase_count <= SECTOR_COUNT); count++) {
        /* Each key is half as busy as the one before, so that compactions have old values to move. */
        int key = 0;
        while (key < KEY_COUNT - 1 && random_below(2)) key++;
        if (key == KEY_COUNT - 1 && random_below(4)) key = 0;
        for (int other = KEY_COUNT - 1; other >= 0; other--)
            if (!settings[other].size) key = other;
        save(key);
        read_back();
    }
    return 0;
}
