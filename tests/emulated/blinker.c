/* Says "blink" five times a second. test_uptime_on_chips.py runs it. It waits by subtraction, which survives a wrap of
 * the timer. COMPARES adds up its deadlines and compares with `<`, RUSHES takes each deadline from the time, HANGS
 * stops at a deadline that has wrapped, and WATCHDOG lets the chip reset when the program is stuck. */
#include "small.h"

#define PERIOD_US 200000

static void alarm(void) { REG(0x40054034) = 1; }
__attribute__((section(".vectors"), used)) static void *const vectors[48] = {stack_top, start, [16] = alarm};

static void nap(void) {
    REG(0x40054038) = 1;
    REG(0xe000e100) = 1;
    REG(0x40054010) = now_us() + 5000;
    __asm volatile("wfi");
}

void start(void) {
    u32 due = now_us();
    say("starting\r\n");
    for (u32 count = 0;; count++) {
#ifdef WATCHDOG
        REG(0x40058004) = 2 * 500000; /* it counts two for each microsecond */
        REG(0x40058000) = 1u << 30;
#endif
        tell("blink ", count);
        nap();
#ifdef RUSHES
        due = now_us();
#endif
        due += PERIOD_US;
#if defined COMPARES || defined RUSHES
        while (now_us() < due) nap();
#elif defined HANGS
        while (due < PERIOD_US) nap();
        while (now_us() < due) nap();
#else
        while ((int)(now_us() - due) < 0) nap();
#endif
    }
}
