/* A program of our own for emulated chips: it uses each peripheral once and leaves what it saw in `seen`.
 * test_emulated_peripherals.py compiles and runs it. Polling where it can, interrupts where they are what is tried. */
#include "small.h"

struct seen {
    u32 done, clock_mhz, alarm_us, nested, systicks, polled_us, flag_again, svc;
    u32 quotient, remainder, negative, lock_first, lock_again, pins;
    u32 popcount, zeros, sum, product, root, third[2], copied;
    u32 programmed, kept, erased, identity, number[2];
    u32 date, time, random, reason, scratch, echoed;
};
#define seen ((volatile struct seen *)0x20030000)

static void alarm(void);
static void low(void);
static void high(void);
static void systick(void);
static void svc(void);

__attribute__((section(".vectors"), used)) static void *const vectors[48] = {
    stack_top, start, [11] = svc, [15] = systick, [16] = alarm, [16 + 26] = low, [16 + 27] = high,
};

static volatile u32 *const fired = (u32 *)0x20031000; /* no data section: nothing to copy */

static void alarm(void) {
    REG(0x40054034) = 1;
    fired[0] = now_us();
}
static void low(void) {
    REG(0xe000e200) = 1 << 27; /* a more urgent one interrupts this */
    fired[1] = fired[1] * 10 + 2;
}
static void high(void) { fired[1] = fired[1] * 10 + 1; }
static void systick(void) { fired[2]++; }
static void svc(void) { fired[3] = 77; }

static void clocks(void) {
    REG(0x4000c000 + CLEAR) = 0x01ffffff;
    while ((REG(0x4000c008) & 0x01ffffff) != 0x01ffffff) {}
    while (!(REG(0x40024004) >> 31)) {}
    REG(0x40008030) = 2; /* the reference is the crystal */
    REG(0x40028000) = 1;
    REG(0x40028008) = 125; /* 12 MHz * 125 / 6 / 2 */
    REG(0x4002800c) = 6 << 16 | 2 << 12;
    while (!(REG(0x40028000) >> 31)) {}
    REG(0x4000803c) = 1;
    while (REG(0x40008044) != 2) {}
    u32 from = now_us();
    while (now_us() == from) {}
    REG(0xe000e014) = 0xffffff;
    REG(0xe000e018) = 0;
    REG(0xe000e010) = 5;
    from = now_us();
    while (now_us() - from < 100) {}
    seen->clock_mhz = (0xffffff - REG(0xe000e018) + 50) / 100;
}

static void interrupts(void) {
    REG(0x40054038) = 1;
    REG(0xe000e100) = 1 | 1 << 26 | 1 << 27;
    REG(0xe000e418) = 0x00c00000; /* 26: the lowest, 27: the highest */
    u32 from = now_us();
    REG(0x40054010) = from + 1000;
    while (!fired[0]) __asm volatile("wfi");
    seen->alarm_us = fired[0] - from;
    REG(0xe000e200) = 1 << 26;
    __asm volatile("dsb\n isb");
    seen->nested = fired[1];
    REG(0xe000e014) = 999;
    REG(0xe000e010) = 7;
    from = now_us();
    while (now_us() - from < 100) {}
    REG(0xe000e010) = 0;
    seen->systicks = fired[2];
    REG(0xe000e014) = ((REG(0xe000e01c) & 0xffffff) + 1) / 200 - 1; /* a delay loop of 50 us, by the calibration value */
    from = now_us();
    while (now_us() == from) {}
    REG(0xe000e010) = 1;
    while (!(REG(0xe000e010) & 1 << 16) && now_us() - from < 200) {}
    seen->polled_us = now_us() - from - 1;
    seen->flag_again = REG(0xe000e010) >> 16;
    REG(0xe000e010) = 0;
    __asm volatile("svc 1");
    seen->svc = fired[3];
}

static void sio(void) {
    REG(0xd0000060) = 1000003;
    REG(0xd0000064) = 1000;
    seen->remainder = REG(0xd0000074);
    seen->quotient = REG(0xd0000070);
    REG(0xd0000068) = (u32)-7;
    REG(0xd000006c) = 2;
    seen->negative = REG(0xd0000070);
    seen->lock_first = REG(0xd000010c);
    seen->lock_again = REG(0xd000010c);
    REG(0xd000010c) = 1;
    REG(0x4001c000 + 4 + 4 * 3) = 0x48; /* pin 3 is pulled up */
    REG(0xd0000024) = 1 << 5;
    REG(0xd0000014) = 1 << 5;
    seen->pins = REG(0xd0000004);
}

typedef u32 (*unary)(u32);
typedef u32 (*binary)(u32, u32);
typedef u64 (*wide)(u64, u64);

static void functions(void) {
    u32 *floats = rom(3, "SF"), *doubles = rom(3, "SD");
    static const char text[] __attribute__((aligned(4))) = "0123456789";
    char copy[12];
    seen->popcount = FUNCTION(unary, "P3")(0xf0f01);
    seen->zeros = FUNCTION(unary, "L3")(0x8000) * 100 + FUNCTION(unary, "T3")(0x8000);
    seen->sum = ((binary)floats[0])(0x3fc00000, 0x40100000);     /* 1.5 + 2.25 */
    seen->product = ((binary)floats[2])(0x3fc00000, 0x40100000); /* 1.5 * 2.25 */
    seen->root = ((unary)floats[6])(0x40800000);                 /* of 4 */
    u64 third = ((wide)doubles[3])(0x3ff0000000000000ull, 0x4008000000000000ull); /* 1 / 3 */
    seen->third[0] = (u32)third;
    seen->third[1] = (u32)(third >> 32);
    FUNCTION(void (*)(void *, const void *, u32), "MC")(copy, text, 11);
    FUNCTION(void (*)(u32, u32, u32), "MC")(0, 0, 0); /* nothing to nowhere is no fault */
    FUNCTION(void (*)(u32, u32, u32), "MS")(0, 0, 0);
    FUNCTION(void (*)(u32, const void *, u32), "MC")(~0u, text, 0);
    seen->copied = (u32)(copy[0] << 24 | copy[4] << 16 | copy[9] << 8 | copy[10]);
}

static u32 ssi(u32 byte) {
    REG(0x18000060) = byte;
    while (!(REG(0x18000028) & 8)) {}
    return REG(0x18000060);
}

/* Runs from RAM on a real chip, where the flash cannot be read meanwhile. */
static void storage(void) {
    u8 page[256];
    volatile u32 *cells = (u32 *)0x10100000;
    for (u32 i = 0; i < 256; i++) page[i] = (u8)(i * 37);
    FUNCTION(nothing, "IF")();
    FUNCTION(nothing, "EX")();
    FUNCTION(void (*)(u32, u32, u32, u32), "RE")(0x100000, 4096, 65536, 0xd8);
    FUNCTION(void (*)(u32, u8 *, u32), "RP")(0x100000, page, 256);
    seen->programmed = cells[1];
    for (u32 i = 0; i < 256; i++) page[i] = 0xf0;
    FUNCTION(void (*)(u32, u8 *, u32), "RP")(0x100000, page, 256);
    seen->kept = cells[1]; /* a program clears bits and sets none */
    REG(0x4001800c) = 2 << 8;
    ssi(0x9f);
    seen->identity = ssi(0) << 16;
    seen->identity |= ssi(0) << 8;
    seen->identity |= ssi(0);
    REG(0x4001800c) = 3 << 8;
    REG(0x4001800c) = 2 << 8;
    for (u32 i = 0; i < 5; i++) ssi(0x4b);
    for (u32 i = 0; i < 8; i++) seen->number[i / 4] = seen->number[i / 4] << 8 | ssi(0);
    REG(0x4001800c) = 3 << 8;
    REG(0x4001800c) = 2 << 8;
    ssi(0x06);
    REG(0x4001800c) = 3 << 8;
    REG(0x4001800c) = 2 << 8;
    ssi(0x20), ssi(0x10), ssi(0), ssi(0);
    REG(0x4001800c) = 3 << 8;
    do {
        REG(0x4001800c) = 2 << 8;
        ssi(0x05);
        seen->erased = ssi(0);
        REG(0x4001800c) = 3 << 8;
    } while (seen->erased & 1);
    FUNCTION(nothing, "FC")();
    seen->erased = cells[1];
}

static void calendar(void) {
    REG(0x4005c004) = 2023 << 12 | 12 << 8 | 31;
    REG(0x4005c008) = 23 << 16 | 59 << 8 | 59; /* a Sunday */
    REG(0x4005c00c) = 0x11;
    fired[0] = 0;
    REG(0x40054010) = now_us() + 1500000;
    while (!fired[0]) __asm volatile("wfi");
    seen->time = REG(0x4005c01c);
    seen->date = REG(0x4005c018);
    for (u32 i = 0; i < 32; i++) seen->random = seen->random << 1 | (REG(0x4006001c) & 1);
}

/* --- a serial port by USB that sends back what comes, in capitals */

#define DPRAM 0x50100000
#define USB 0x50110000
static const u8 device[18] = {18, 1, 0, 2, 2, 0, 0, 64, 0x34, 0x12, 1, 0, 0, 1, 0, 0, 0, 1};
static const u8 configuration[] = { /* a drive comes first, then the serial port: its interface for requests, and its data */
    9, 2, 57, 0, 3, 1, 0, 0x80, 50,
    9, 4, 0, 0, 1, 8, 6, 80, 0, 7, 5, 0x83, 2, 64, 0, 0,
    9, 4, 1, 0, 0, 2, 2, 0, 0,
    9, 4, 2, 0, 2, 10, 0, 0, 0, 7, 5, 0x02, 2, 64, 0, 0, 7, 5, 0x82, 2, 64, 0, 0,
};
#define STALL (1 << 11)

static void arm(u32 endpoint, u32 out, const u8 *data, u32 length) {
    u32 at = endpoint ? (out ? 0x200 : 0x240) : 0x100;
    for (u32 i = 0; i < length && data; i++) ((volatile u8 *)DPRAM)[at + i] = data[i];
    REG(DPRAM + 0x80 + endpoint * 8 + (out ? 4 : 0)) = length | 1 << 10 | (out ? 0 : 1 << 15);
}

#ifdef SAYS /* a text by itself, as soon as somebody has opened the port; then it stands still */
static const u8 says[] = SAYS;
static void speak(void) {
    for (u32 at = 0; at < sizeof says - 1; at += 64) {
        u32 left = sizeof says - 1 - at;
        arm(2, 0, says + at, left < 64 ? left : 64);
        while (!(REG(USB + 0x58) & 1 << 4)) {}
        REG(USB + 0x58 + CLEAR) = 1 << 4;
    }
    while (1) __asm volatile("wfi");
}
#else
static void speak(void) {}
#endif

static void request(void) {
    u32 first = REG(DPRAM), second = REG(DPRAM + 4), kind = first >> 8 & 255, length = second >> 16;
    REG(USB + 0x50 + CLEAR) = 1 << 17;
    if (!fired[4]++) return; /* the first one gets lost, as in a program that erased its flash meanwhile: the host asks again */
    if (kind >= 0x20 && (second & 0xffff) != 1) {
        REG(DPRAM + 0x80) = STALL;
        return;
    }
    if (kind == 6) {
        u32 whole = first >> 24 == 1 ? sizeof device : sizeof configuration;
        arm(0, 0, first >> 24 == 1 ? device : configuration, length < whole ? length : whole);
    } else {
        if (length) {
            arm(0, 1, 0, length);
            while (!(REG(USB + 0x58) & 2)) {}
            REG(USB + 0x58 + CLEAR) = 2;
        }
        arm(0, 0, 0, 0);
    }
    while (!(REG(USB + 0x58) & 1)) {}
    REG(USB + 0x58 + CLEAR) = 1;
    if (kind == 6) {
        arm(0, 1, 0, 0);
        while (!(REG(USB + 0x58) & 2)) {}
        REG(USB + 0x58 + CLEAR) = 2;
    }
    if (kind == 5) REG(USB) = first >> 16 & 127;
    if (kind == 9) {
        REG(DPRAM + 0x14) = 1u << 31 | 2 << 26 | 0x200;
        REG(DPRAM + 0x10) = 1u << 31 | 2 << 26 | 0x240;
        arm(2, 1, 0, 64);
    }
    if (kind == 0x22) speak();
}

static void serial(void) {
    for (u32 at = 0; at < 4096; at += 4) REG(DPRAM + at) = 0;
    REG(USB + 0x74) = 9;
    REG(USB + 0x78) = 12;
    REG(USB + 0x40) = 1;
    REG(USB + 0x4c) = 1 << 29 | 1 << 16;
    while (seen->echoed < 200) {
        if (REG(USB + 0x50) & 1 << 19) REG(USB + 0x50 + CLEAR) = 1 << 19;
        if (REG(USB + 0x50) & 1 << 17) request();
        if (REG(USB + 0x58) & 1 << 5) {
            u32 length = REG(DPRAM + 0x94) & 0x3ff;
            u8 data[64];
            REG(USB + 0x58 + CLEAR) = 1 << 5;
            for (u32 i = 0; i < length; i++) {
                u8 byte = ((volatile u8 *)DPRAM)[0x200 + i];
                data[i] = byte >= 'a' && byte <= 'z' ? byte - 32 : byte;
            }
            arm(2, 0, data, length);
            while (!(REG(USB + 0x58) & 1 << 4)) {}
            REG(USB + 0x58 + CLEAR) = 1 << 4;
            seen->echoed += length;
            arm(2, 1, 0, 64);
        }
    }
}

void start(void) {
    if (REG(0x4005800c) == 4711) { /* the watchdog has bitten */
        seen->scratch = REG(0x4005800c);
        seen->reason = REG(0x40058008);
        seen->done = 1;
        while (1) __asm volatile("wfi");
    }
    for (u32 i = 0; i < sizeof *seen / 4; i++) ((volatile u32 *)seen)[i] = 0;
    for (u32 i = 0; i < 5; i++) fired[i] = 0;
    clocks();
    interrupts();
    sio();
    functions();
    storage();
    calendar();
    serial();
    REG(0x4005800c) = 4711;
    REG(0x40058004) = 20000;
    REG(0x40058000 + SET) = 1 << 30;
    while (1) {}
}
