/* A setting that survives any power cut on a Raspberry Pi Pico. It alternates between two flash sectors with checksums.
 * `brownout power-cuts setting.uf2` cuts the power during each write, and compares "promised" and "found" lines. */
#include <stdio.h>
#include <string.h>

#include "hardware/flash.h"
#include "hardware/sync.h"
#include "pico/stdlib.h"

typedef struct {
    uint32_t number, check;
} Setting;

static uint32_t place(int sector) { return PICO_FLASH_SIZE_BYTES - (uint32_t)(sector + 1) * FLASH_SECTOR_SIZE; }
static const Setting *kept(int sector) { return (const Setting *)(XIP_BASE + place(sector)); }
/* A cut moves bits in one direction only, so a number and its inverse never both change and still match. */
static uint32_t check(uint32_t number) { return ~number; }
static bool is_good(int sector) { return kept(sector)->check == check(kept(sector)->number); }

static void save(int sector, uint32_t number) {
    uint8_t page[FLASH_PAGE_SIZE];
    Setting next = {number, check(number)};
    memset(page, 0xff, sizeof page);
    memcpy(page, &next, sizeof next);
    uint32_t interrupts = save_and_disable_interrupts();
    flash_range_erase(place(sector), FLASH_SECTOR_SIZE);
    flash_range_program(place(sector), page, sizeof page);
    restore_interrupts(interrupts);
}

int main(void) {
    int newest = -1;
    stdio_init_all();
#ifdef LIB_PICO_STDIO_USB
    while (!stdio_usb_connected()) sleep_ms(10); /* earlier output would be lost */
#endif
    for (int sector = 0; sector < 2; sector++)
        if (is_good(sector) && (newest < 0 || kept(sector)->number > kept(newest)->number)) newest = sector;
    uint32_t number = newest < 0 ? 0 : kept(newest)->number;
    if (newest >= 0) printf("found number %lu\n", (unsigned long)number);
    for (int times = 0; times < 8; times++) {
        newest = newest == 0 ? 1 : 0; /* never overwrite the current copy */
        save(newest, ++number);
        printf("promised number %lu\n", (unsigned long)number);
        sleep_ms(20);
    }
    return 0;
}
