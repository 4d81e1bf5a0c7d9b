// Memory-mapped peripherals: timer, watchdog, clocks, resets and the processor's own registers; the rest are in other
// files. A peripheral that is not implemented stores what is written to it and does nothing else.
#include "state.h"

#define XOSC_HZ 12000000u
#define ROSC_HZ 6500000u
#define EXCEPTION_NMI 2
#define NMI_SOURCES(core) S.plain[1][core] // SYSCFG: the interrupt lines that raise this core's NMI

// --- clocks

static u32 pll_hz(u32 *registers) {
    u32 divide = registers[0] & 63, dividers = registers[3];
    u32 one = dividers >> 16 & 7, two = dividers >> 12 & 7;
    if (!divide || !one || !two) return XOSC_HZ;
    return XOSC_HZ / divide * (registers[2] & 0xfff) / (one * two);
}

#define CLOCKS S.plain[2]
#define PLL_SYS S.plain[10]
#define PLL_USB S.plain[11]

static u32 reference_hz(void) {
    u32 source = CLOCKS[0x30 >> 2] & 3;
    return source == 2 ? XOSC_HZ : source == 1 ? pll_hz(PLL_USB) : ROSC_HZ;
}

static u32 system_hz(void) {
    u32 control = CLOCKS[0x3c >> 2], divide = CLOCKS[0x40 >> 2] >> 8, hz;
    if (!(control & 1)) return reference_hz();
    switch (control >> 5 & 7) {
    case 0: hz = pll_hz(PLL_SYS); break;
    case 1: hz = pll_hz(PLL_USB); break;
    case 2: hz = ROSC_HZ; break;
    default: hz = XOSC_HZ;
    }
    return divide ? hz / divide : hz;
}

static void clocks_changed(void) {
    u32 hz = system_hz();
    u64 now = now_ps();
    S.cycle_ps = hz ? (u32)(1000000000000ull / hz) : 8000;
    S.end_ps = now + (u64)((s64)S.left * S.cycle_ps);
    S.attention = 1;
}

static u32 clocks_read(u32 offset) {
    switch (offset) {
    case 0x38: return 1u << (CLOCKS[0x30 >> 2] & 3);
    case 0x44: return 1u << (CLOCKS[0x3c >> 2] & 1);
    case 0x98: return 1 << 4; // the frequency counter is done
    case 0x9c: return system_hz() / 1000 << 5;
    }
    if (offset < 0x78 && offset % 12 == 8) return 1;
    return CLOCKS[offset >> 2];
}

// --- timer

static u64 timer_us(void) { return S.timer_start_us + (now_ps() - S.timer_from_ps) / US; }

static void timer_arm(u32 n) {
    u64 us = timer_us();
    u32 ahead = S.alarm[n] - (u32)us;
    S.alarm_ps[n] = S.timer_from_ps + (us - S.timer_start_us + (ahead ? ahead : 1ull << 32)) * US;
    S.alarms_armed |= 1u << n;
}

static void timer_event(void) {
    for (u32 n = 0; n < 4; n++) {
        if (!(S.alarms_armed >> n & 1) || S.alarm_ps[n] > S.now_ps) continue;
        S.alarms_armed &= ~(1u << n);
        S.alarm_ps[n] = NEVER;
        S.timer_raised |= 1u << n;
    }
}

static u32 timer_read(u32 offset) {
    u64 us = timer_us();
    switch (offset) {
    case 0x08: return S.timer_high;
    case 0x0c: S.timer_high = (u32)(us >> 32); return (u32)us;
    case 0x10: case 0x14: case 0x18: case 0x1c: return S.alarm[(offset - 0x10) >> 2];
    case 0x20: return S.alarms_armed;
    case 0x24: return (u32)(us >> 32);
    case 0x28: return (u32)us;
    case 0x34: return S.timer_raised;
    case 0x38: return S.timer_enabled;
    case 0x3c: return S.timer_forced;
    case 0x40: return (S.timer_raised | S.timer_forced) & S.timer_enabled;
    }
    return 0;
}

static void timer_write(u32 offset, u32 value, u32 cleared) {
    S.attention = 1;
    switch (offset) {
    case 0x10: case 0x14: case 0x18: case 0x1c:
        S.alarm[(offset - 0x10) >> 2] = value;
        timer_arm((offset - 0x10) >> 2);
        break;
    case 0x20:
        for (u32 n = 0; n < 4; n++) if (cleared >> n & 1) S.alarm_ps[n] = NEVER;
        S.alarms_armed &= ~cleared;
        break;
    case 0x34: S.timer_raised &= ~cleared; break;
    case 0x38: S.timer_enabled = value & 15; break;
    case 0x3c: S.timer_forced = value & 15; break;
    }
}

// --- watchdog: it counts down by two each microsecond, as the chip's errata say

static void chip_reset(u32 reason);

static u32 watchdog_read(u32 offset) {
    u64 now = now_ps();
    if (offset == 0) {
        u32 left = S.watchdog_ps == NEVER || S.watchdog_ps < now ? 0 : (u32)((S.watchdog_ps - now) / US * 2);
        return (S.watchdog_control & 0x47000000u) | (left & 0xffffff);
    }
    if (offset == 8) return S.watchdog_reason;
    if (offset >= 0x0c && offset < 0x2c) return S.watchdog_scratch[(offset - 0x0c) >> 2];
    return S.plain[22][offset >> 2] | (offset == 0x2c ? 1 << 10 : 0); // the tick generator is running
}

static void watchdog_write(u32 offset, u32 value) {
    if (offset == 0) {
        u32 was = S.watchdog_control;
        S.watchdog_control = value;
        if (value >> 31) S.watchdog_ps = 0, S.watchdog_reason = 2;
        else if (!(value >> 30 & 1)) S.watchdog_ps = NEVER;
        else if (!(was >> 30 & 1)) S.watchdog_ps = now_ps() + (S.plain[22][1] & 0xffffff) / 2 * US;
    } else if (offset == 4) {
        if (S.watchdog_control >> 30 & 1) S.watchdog_ps = now_ps() + (value & 0xffffff) / 2 * US;
    } else if (offset >= 0x0c && offset < 0x2c) {
        S.watchdog_scratch[(offset - 0x0c) >> 2] = value;
    }
    S.plain[22][offset >> 2] = value;
    S.attention = 1;
}

// --- the processor's own registers

// SysTick counts the processor's cycles or, without bit 2 of its control register, the watchdog's ticks of a microsecond.
static u64 systick_step_ps(Core *core) { return core->systick_control & 4 ? S.cycle_ps : US; }
static u64 systick_period_ps(Core *core) { return (core->systick_reload + 1ull) * systick_step_ps(core); }

static u32 systick_now(void) {
    u64 steps = (now_ps() - S.systick_from_ps) / systick_step_ps(&S.core);
    return S.systick_control & 1 ? S.systick_reload - (u32)(steps % (S.systick_reload + 1ull)) : 0;
}

// The control register. COUNTFLAG, bit 16, says that the counter has reached zero since the last read.
static u32 systick_status(void) {
    u64 reported = S.systick_wraps;
    if (S.systick_control & 1 && S.systick_reload)
        S.systick_wraps = (now_ps() - S.systick_from_ps) / systick_period_ps(&S.core);
    return S.systick_control | (u32)(S.systick_wraps != reported) << 16;
}

static void systick_start(void) {
    S.systick_from_ps = now_ps();
    S.systick_wraps = 0;
    S.systick_next_ps = (S.systick_control & 3) == 3 && S.systick_reload
                            ? S.systick_from_ps + systick_period_ps(&S.core) : NEVER;
}

static void systick_event(Core *core) {
    if (core->systick_next_ps > S.now_ps) return;
    core->system_pending |= 1 << 15;
    core->systick_next_ps += systick_period_ps(core);
}

static u32 system_read(u32 offset) {
    u32 value = 0;
    switch (offset) {
    case 0xe010: return systick_status();
    case 0xe014: return S.systick_reload;
    case 0xe018: return systick_now();
    case 0xe01c: return 9999; // the reload value for 10 ms of the reference clock
    case 0xe100: case 0xe180: return S.enabled;
    case 0xe200: case 0xe280: return S.pending | (S.lines & ~S.active);
    case 0xed00: return 0x410cc601u;
    case 0xed04: return S.ipsr | (S.system_pending >> 14 & 1) << 28 | (S.system_pending >> 15 & 1) << 26;
    case 0xed08: return S.vtor;
    case 0xed0c: return 0xfa050000u;
    case 0xed10: return S.scr;
    case 0xed14: return 0x208;
    }
    if (offset >= 0xe400 && offset < 0xe420) memcpy(&value, S.priority + (offset - 0xe400), 4);
    if (offset >= 0xed18 && offset < 0xed24) memcpy(&value, S.system_priority + 4 + (offset - 0xed18), 4);
    return value;
}

static void system_write(u32 offset, u32 value) {
    u32 priorities = value & 0xc0c0c0c0u;
    S.attention = 1;
    switch (offset) {
    case 0xe010: S.systick_control = value & 7; systick_start(); return;
    case 0xe014: S.systick_reload = value & 0xffffff; systick_start(); return;
    case 0xe018: systick_start(); return;
    case 0xe100: S.enabled |= value; return;
    case 0xe180: S.enabled &= ~value; return;
    case 0xe200: S.pending |= value; return;
    case 0xe280: S.pending &= ~value; return;
    case 0xed04:
        if (value >> 31) S.system_pending |= 1 << EXCEPTION_NMI;
        if (value >> 28 & 1) S.system_pending |= 1 << 14;
        if (value >> 27 & 1) S.system_pending &= ~(1u << 14);
        if (value >> 26 & 1) S.system_pending |= 1 << 15;
        if (value >> 25 & 1) S.system_pending &= ~(1u << 15);
        return;
    case 0xed08: S.vtor = value & ~0xffu; return;
    case 0xed0c: if ((value & 0xffff0004u) == 0x05fa0004u) S.watchdog_ps = 0, S.watchdog_reason = 0; return;
    case 0xed10: S.scr = value; return;
    }
    if (offset >= 0xe400 && offset < 0xe420) memcpy(S.priority + (offset - 0xe400), &priorities, 4);
    if (offset >= 0xed18 && offset < 0xed24) memcpy(S.system_priority + 4 + (offset - 0xed18), &priorities, 4);
}

// --- the slow bus

static void devices_reset(u32 which) {
    if (which & 1) S.adc_waiting = 0, S.adc_ends_ps = NEVER, memset(S.plain[19], 0, sizeof S.plain[19]);
    if (which & 1 << 2) S.dma_busy = S.dma_raised = 0, S.dma_goes_on_ps = NEVER, memset(S.dma, 0, sizeof S.dma);
    if (which & 1 << 14) pwm_reset();
    if (which & 1 << 24) usb_reset();
    S.attention = 1;
}

static u32 random_bit(void) { // the ring oscillator's random bit, derived from the chip's seed
    S.random ^= S.random << 13;
    S.random ^= S.random >> 7;
    S.random ^= S.random << 17;
    return (u32)(S.random >> 32) & 1;
}

static u32 slow_read(u32 number, u32 offset) {
    switch (number) {
    case 0: return offset == 0 ? 0x20002927u : offset == 4 ? 2 : 0; // a chip of revision B2
    case 2: return clocks_read(offset);
    case 3: return offset == 8 ? ~S.plain[3][0] & 0x1ffffff : S.plain[3][offset >> 2];
    case 4: return offset == 0x0c ? 0x1ffff : S.plain[4][offset >> 2];
    case 9: return offset == 4 ? 0x80001000u : S.plain[9][offset >> 2]; // the crystal is stable
    case 10: case 11: return S.plain[number][offset >> 2] | (offset == 0 ? 1u << 31 : 0); // the PLL is locked
    case 5: return pins_read(offset);
    case 13: case 14: return serial_read(number - 13, offset);
    case 15: case 16: return spi_read(number - 15, offset);
    case 17: case 18: return i2c_read(number - 17, offset);
    case 19: return adc_read(offset);
    case 20: return pwm_read(offset);
    case 21: return timer_read(offset);
    case 22: return watchdog_read(offset);
    case 23: return clock_read(offset);
    case 24: return offset == 0x1c ? random_bit() : offset == 0x18 ? 0x80001000u : S.plain[24][offset >> 2];
    case 25: return offset == 0 ? S.plain[25][0] | 0x1000 : S.plain[25][offset >> 2];
    case 27: return 1;
    }
    return S.plain[number][offset >> 2];
}

static void slow_write(u32 number, u32 offset, u32 value, u32 cleared) {
    u32 was = S.plain[number][offset >> 2];
    switch (number) {
    case 5: pins_write(offset, value, cleared); return;
    case 13: case 14: serial_write(number - 13, offset, value); return;
    case 15: case 16: spi_write(number - 15, offset, value); return;
    case 17: case 18: i2c_write(number - 17, offset, value); return;
    case 19: adc_write(offset, value, cleared); return;
    case 20: pwm_write(offset, value, cleared); return;
    case 21: timer_write(offset, value, cleared); return;
    case 22: watchdog_write(offset, value); return;
    case 23: clock_write(offset, value); return;
    }
    S.plain[number][offset >> 2] = value;
    if (number == 1) S.attention = 1;
    if (number == 3 && offset == 0) devices_reset(value & ~was);
    if (number == 4 && offset == 4) core1_reset(was, value);
    if (number == 7 && offset - 4 < 30 * 4) pad_written(offset / 4 - 1, value);
    if (number == 6 && offset == 0x0c) flash_select((value >> 8 & 3) == 2);
    if (number == 2 || number == 10 || number == 11) clocks_changed();
}

// --- addresses

static int bus_read_word(u32 address, u32 *value) {
    u32 offset = address & 0xfff, region = address >> 28;
    if (region == 13) *value = sio_read(offset);
    else if (region == 4 && address < 0x40080000u) *value = slow_read(address >> 14 & 31, address & 0x3fc);
    else if (address >> 12 == 0x50100) *value = S.dpram[offset >> 2];
    else if (address >> 16 == 0x5011) *value = usb_read(offset);
    else if (address >> 14 == 0x50000000u >> 14) *value = dma_read(offset);
    else if (address >> 12 == 0x50400) *value = stream_read();
    else if ((address & ~0x103000u) == 0x50200004u) *value = 0x0f000000; // PIO's FSTAT: all that was sent has left
    else if (region == 5 && address < 0x50400000u) *value = S.quick[address >> 20 & 3][offset >> 2 & 255];
    else if (address >> 24 == 0x18) *value = ssi_read(offset);
    else if (address >> 24 == 0x14) *value = cache_read(offset);
    else if (address >> 14 == 0x15000000u >> 14 && !(CACHE_CONTROL & 1)) *value = 0, S.lacks |= LACKS_CACHE_RAM;
    else if (address >> 16 == 0xe000) *value = system_read(address & 0xffff);
    else return 0;
    return 1;
}

static int bus_write_word(u32 address, u32 value, u32 lanes) {
    u32 offset = address & 0xfff, region = address >> 28, how = address >> 12 & 3, cleared = value, is, read = 0;
    if (region == 13) {
        sio_write(offset, value);
        return 1;
    }
    if (address >> 16 == 0xe000) {
        system_write(address & 0xffff, value);
        return 1;
    }
    if (address >> 12 == 0x50100) {
        is = S.dpram[offset >> 2];
        S.dpram[offset >> 2] = (is & ~lanes) | (value & lanes);
        if (offset >= 0x80 && offset < 0x100 && value & (AVAILABLE | AVAILABLE << 16 | STALL)) usb_kick(value & 0x7f);
        return 1;
    }
    if (address >> 24 == 0x14) {
        cache_write(offset, value);
        return 1;
    }
    if (address >> 14 == 0x15000000u >> 14 && !(CACHE_CONTROL & 1)) {
        S.lacks |= LACKS_CACHE_RAM;
        return 1;
    }
    if (address >> 24 == 0x18) {
        ssi_write(offset, value);
        return 1;
    }
    if (region != 4 && region != 5) return 0;
    if (how) { // aliases of the same registers that flip, set or clear bits
        if (address >> 16 != 0x5011 || (offset != 0x50 && offset != 0x58 && offset != 0x48)) {
            if (!bus_read_word(address & ~0x3000u, &read)) return 0;
        }
        value = how == 1 ? read ^ value : how == 2 ? read | value : read & ~value;
    }
    if (region == 4 && address < 0x40080000u) slow_write(address >> 14 & 31, address & 0x3fc, value, cleared);
    else if (address >> 16 == 0x5011) usb_write(offset, value, cleared);
    else if (address >> 14 == 0x50000000u >> 14) dma_write(offset, value, cleared);
    else if (address < 0x50400000u) {
        if (address >= 0x50200000u && offset == 0 && value & 15) S.lacks |= LACKS_PIO;
        S.quick[address >> 20 & 3][offset >> 2 & 255] = value;
    } else return 0;
    return 1;
}

// The interrupt lines that peripherals currently assert. GPIO and the mailbox have one per core.
#define IRQ_PWM 4
#define IRQ_USB 5
#define IRQ_DMA 11
#define IRQ_PINS 13
#define IRQ_MAIL 15
#define IRQ_ADC 22
#define IRQ_CLOCK 25

static void core_lines(Core *core, u32 lines) {
    if (core->mail_count) lines |= 1u << (IRQ_MAIL + core->which);
    for (u32 word = 0; word < 4; word++) if (pins_ask(core->which, word)) lines |= 1u << IRQ_PINS;
    if (lines & ~core->lines) {
        core->pending |= lines & ~core->lines;
        if (core->scr & 16) core->event = 1;
    }
    if (lines & NMI_SOURCES(core->which) && !(core->system_active & 1 << EXCEPTION_NMI))
        core->system_pending |= 1 << EXCEPTION_NMI;
    core->lines = lines;
}

static void lines_update(void) {
    u32 lines = ((S.timer_raised | S.timer_forced) & S.timer_enabled) | ports_lines();
    if (usb_raised() & S.usb_inte) lines |= 1u << IRQ_USB;
    for (u32 n = 0; n < 2; n++) if (dma_asks(n)) lines |= 1u << (IRQ_DMA + n);
    lines |= (pwm_raised() ? 1u << IRQ_PWM : 0) | adc_raised() << IRQ_ADC | clock_raised() << IRQ_CLOCK;
    core_lines(&S.core, lines);
    if (S.core1_on) core_lines(&S.other, lines);
}
