/* Programs that keep a number, judged by starts with and without power cuts. STORE says how it lies in the flash, DOES what
 * happens to it. Whatever that is, only some stores lose it. test_power_cuts.py compiles the pairs. */
#include <stdio.h>

#include "hardware/flash.h"
#define TWO 1  /* two sectors by turns, with checksums */
#define LOG 2  /* a page for each number, in two sectors by turns: the newest moves on when a sector is full */
#define ONE 3  /* loses it: one sector, erased and written again. Its checksum is a page further on, the default is 60 */
#define BARE 4 /* loses it: as ONE, without a checksum or a default */
#define FULL 5 /* loses it without any cut: as LOG, but a full sector is taken for an empty one */

#define SAVES 1     /* four times in each start */
#define COUNTS 2    /* starts alone */
#define SAYS_NEXT 3 /* starts alone, and says the new number as what it found */
#define REPEATS 4   /* three modes by turns */
#define SELDOM 5    /* promises each third number alone */
#define ANNOUNCES 6 /* says what it saves before it does */
#define ASKED 7     /* saves what somebody types */
#define PRESSED 8   /* counts how often a button was pressed */
#define TIDIES 9    /* saves the same number again, later on */
#define CORRECTS 10 /* says a default before it looks */
#define ONCE 11     /* writes in its first start alone */
#define SILENT 12   /* says nothing */
#define FORGETS 13  /* writes, and never reads */
#define DEFAULTS 14 /* says a default where it finds only damage */

typedef struct {
    u32 turn, number, check;
} Record;
#define PAGES (STORE == LOG || STORE == FULL ? 16 : 1)
#define PLACE(page) (LAST - (page) / PAGES * SECTOR + (page) % PAGES * 256)
#define KEPT(page) ((const Record *)FLASH(PLACE(page)))

/* Not a sum, in which the bits that two cut erases raise could cancel out. */
static u32 mix(u32 word) { return word = (word ^ word >> 16) * 0x45d9f3b, word ^ word >> 15; }
static u32 check(const Record *one) { return mix(mix(one->turn) + one->number) ^ 0x5a5a1234; }
static int is_good(int page) { return KEPT(page)->check == check(KEPT(page)); }
static int is_blank(int page) { return (KEPT(page)->turn & KEPT(page)->number & KEPT(page)->check) == ~0u; }
static int newest(void) {
    int found = -1;
    for (int page = 0; page < 2 * PAGES; page++)
        if (is_good(page) && (found < 0 || KEPT(page)->turn > KEPT(found)->turn)) found = page;
    return found;
}

static int load(u32 *number) {
    if (STORE == BARE && KEPT(0)->number != ~0u) return *number = KEPT(0)->number, 1;
    if (STORE == BARE) return 0;
    if (STORE == ONE) {
        const Record *end = (const Record *)FLASH(LAST + 256);
        *number = end->check == check(KEPT(0)) ? KEPT(0)->number : 60;
        return 1;
    }
    int page = newest();
    if (page < 0 || (STORE == FULL && page == PAGES - 1)) return 0;
    *number = KEPT(page)->number;
    return 1;
}

static void save(u32 number) {
    int last = newest(), page = last < 0 ? 0 : (last + 1) % (2 * PAGES);
    Record next = {last < 0 ? 1 : KEPT(last)->turn + 1, number, 0};
    next.check = check(&next);
    if (STORE == ONE || STORE == BARE) page = 0;
    while (page % PAGES && !is_blank(page)) page = (page + 1) % (2 * PAGES); /* a cut left something there */
    if (page % PAGES == 0) erase(PLACE(page));
    program(PLACE(page), &next, sizeof next);
    if (STORE == ONE) program(LAST + 256, &next, sizeof next);
}

static u32 typed(void) { /* a number in a line */
    u32 number = 0;
    __asm volatile("cpsid i");
    REG(0x40034038) = 0x50; /* bytes end its sleep */
    REG(0xe000e100) = 1 << 20;
    for (char byte = 0; byte != '\n';) {
        while (REG(0x40034018) & 1 << 4) __asm volatile("wfi");
        byte = (char)REG(0x40034000);
        if (byte >= '0' && byte <= '9') number = number * 10 + (u32)(byte - '0');
    }
    return number;
}

static void wait_for_press(void) {
    REG(0x4001c000 + 4 + 4 * 15) = 0x48; /* pin 15 is pulled up */
    while (!(REG(0xd0000004) & 1 << 15)) sleep_ms(5);
    while (REG(0xd0000004) & 1 << 15) sleep_ms(5);
}

static void say_that(const char *what, u32 number) {
    if (DOES != SILENT) tell(what, number);
}

int main(void) {
    u32 number = 0;
    stdio_init_all();
    if (DOES == CORRECTS) tell("found number ", 60);
    int known = DOES == FORGETS ? 1 : load(&number), times = STORE == FULL ? 16 : 4;
    if (DOES == SAYS_NEXT) tell("found number ", number + 1);
    else if (known) say_that("found number ", number);
    else if (DOES == DEFAULTS && !is_blank(0)) say_that("found number ", 77);
    if (DOES == COUNTS || DOES == SAYS_NEXT) times = 1;
    if (DOES == ONCE) times = !known;
    for (; times > 0; times--) {
        if (DOES == PRESSED) wait_for_press();
        number = DOES == ASKED ? typed() : DOES == REPEATS ? (number + 1) % 3 : number + 1;
        if (DOES == ANNOUNCES) tell("saving number ", number);
        save(number);
        if (DOES != ANNOUNCES && (DOES != SELDOM || number % 3 == 0)) say_that("promised number ", number);
        if (DOES == TIDIES) sleep_ms(20), save(number);
        if (DOES != SELDOM) sleep_ms(20);
    }
    return 0;
}
