// The DMA: twelve channels that copy data and trigger each other, and the sniffer, which computes checksums. Unpaced
// transfers take no time, up to AT_ONCE at a time; the others wait for a port, the ADC, a PWM wrap or a timer.
#include "state.h"

#define AT_ONCE 4096u // after that they run at real speed, so that channels can trigger each other forever
#define DMA_ENABLED 1u
#define DMA_QUIET (1u << 21)
#define DMA_SNIFFED (1u << 23)
#define DMA_READ_ERROR (1u << 30)
#define DMA_WRITE_ERROR (1u << 29)
#define DMA_TIMER(n) S.quick[0][(0x20 >> 2) + (n)]
#define SNIFF_CONTROL S.quick[0][0x34 >> 2]
#define SNIFF_DATA S.quick[0][0x38 >> 2]

// The time between transfers of a channel paced by time; 0 if it is not; NEVER if its timer is stopped.
static u64 dma_period(u32 control) {
    u32 pace = control >> 15 & 63, timer;
    if (pace >= 24 && pace < 32) return pwm_period(pace - 24);
    if (pace < 0x3b || pace == 0x3f) return 0;
    timer = DMA_TIMER(pace - 0x3b); // X/Y: X requests every Y cycles
    if (!(timer >> 16) || !(timer & 0xffff)) return NEVER;
    return timer >> 16 >= (timer & 0xffff) ? 0 : (u64)S.cycle_ps * (timer & 0xffff) / (timer >> 16);
}

// Whether a channel's data request (DREQ) is active.
static u32 dma_is_due(Channel *its) {
    u32 pace = its->control >> 15 & 63;
    Serial *port = &S.serial[(pace - 21) / 2 & 1];
    if (!(its->control & DMA_ENABLED)) return 0;
    if (dma_period(its->control)) return its->due_ps <= now_ps();
    if (pace < 16) S.lacks |= LACKS_PIO;
    switch (pace) {
    case 17: case 19: return S.plain[15 + (pace - 17) / 2][2] != 0; // SPI receive
    case 21: case 23: return port->in_head != port->in_tail;        // UART receive
    case 33: case 35: return 0;                                     // I2C receives nothing
    case 36: return adc_asks();
    case 37: return STREAM_LEFT != 0;
    }
    return pace >= 16;
}

static u32 dma_next(u32 address, u32 size, u32 control, u32 writes) {
    u32 ring = control >> 6 & 15, mask = ring && (control >> 10 & 1) == writes ? (1u << ring) - 1 : ~0u;
    return control >> (4 + writes) & 1 ? (address & ~mask) | ((address + size) & mask) : address;
}

static u32 reversed(u32 value) {
    u32 turned = 0;
    for (u32 i = 0; i < 32; i++) turned = turned << 1 | (value >> i & 1);
    return turned;
}

// Adds a transfer to the sniffer's checksum: a sum, a parity, or a 32- or 16-bit CRC, optionally bit-reversed.
static void sniff(u32 value, u32 size) {
    u32 control = SNIFF_CONTROL, how = control >> 5 & 15, sum = SNIFF_DATA;
    if (control >> 9 & 1) value = __builtin_bswap32(value) >> (32 - size * 8);
    if (how == 15) sum += value;
    else if (how == 14) sum ^= (u32)__builtin_popcount(value) & 1;
    else {
        value = how & 1 ? reversed(value) : value << (32 - size * 8);
        for (u32 bit = 0; bit < size * 8; bit++, value <<= 1)
            if (how < 2) sum = sum << 1 ^ ((sum ^ value) >> 31 ? 0x04c11db7 : 0);
            else sum = (sum << 1 ^ ((sum >> 15 ^ value >> 31) & 1 ? 0x1021 : 0)) & 0xffff;
    }
    SNIFF_DATA = sum;
}

static void dma_copy(Channel *its, u32 channel) {
    u32 size = 1u << (its->control >> 2 & 3), value = 0;
    u64 period = dma_period(its->control);
    if (!bus_read(its->from, size, &value)) its->control |= DMA_READ_ERROR;
    if (its->control >> 22 & 1) value = __builtin_bswap32(value) >> (32 - size * 8);
    if (its->control & DMA_SNIFFED && (SNIFF_CONTROL & 31) == (channel << 1 | 1)) sniff(value, size);
    if (!bus_write(its->to, size, value)) its->control |= DMA_WRITE_ERROR;
    its->from = dma_next(its->from, size, its->control, 0);
    its->to = dma_next(its->to, size, its->control, 1);
    its->left--;
    its->due_ps = period == NEVER ? NEVER : its->due_ps + period;
}

// Triggers a channel. Does nothing if the channel is disabled or busy.
static void dma_start(u32 channel) {
    Channel *its = &S.dma[channel];
    u64 period = dma_period(its->control);
    if (!(its->control & DMA_ENABLED) || S.dma_busy >> channel & 1) return;
    its->left = its->count;
    its->due_ps = period == NEVER ? NEVER : now_ps() + period;
    S.dma_busy |= 1u << channel;
}

// Busy channels take turns, one transfer each, as on the chip, until none is due. A transfer may write to the DMA's own
// registers; a channel that it triggers starts in the next round.
static void dma_run(void) {
    static u32 runs;
    if (runs) return;
    runs = 1;
    for (u32 done = 1, count = 0; done && count < AT_ONCE;) {
        done = 0;
        for (u32 busy = S.dma_busy; busy; busy &= busy - 1) {
            u32 channel = (u32)__builtin_ctz(busy);
            Channel *its = &S.dma[channel];
            if (its->left) {
                if (!dma_is_due(its)) continue;
                dma_copy(its, channel);
                count++;
            }
            done = 1;
            u32 failed = its->control & (DMA_READ_ERROR | DMA_WRITE_ERROR), chain = its->control >> 11 & 15;
            if (its->left && !failed) continue;
            S.dma_busy &= ~(1u << channel);
            if (failed || !(its->control & DMA_QUIET)) S.dma_raised |= 1u << channel;
            if (chain != channel && chain < 12 && !failed) dma_start(chain);
        }
        if (done) S.dma_goes_on_ps = now_ps() + (u64)AT_ONCE * S.cycle_ps;
        else S.dma_goes_on_ps = NEVER;
    }
    runs = 0;
}

// When the next time-paced channel is due. Transfers within one microsecond are batched.
static u64 dma_next_ps(void) {
    u64 next = S.dma_goes_on_ps;
    for (u32 busy = S.dma_busy; busy; busy &= busy - 1) {
        Channel *its = &S.dma[__builtin_ctz(busy)];
        u64 period = dma_period(its->control), due = its->due_ps, together;
        if (!period || period == NEVER || due == NEVER || !(its->control & DMA_ENABLED)) continue;
        together = US / period < its->left ? US / period : its->left;
        if (together) due += (together - 1) * period;
        if (due < next) next = due;
    }
    return next;
}

static u32 dma_asks(u32 which) { return (S.dma_raised & S.dma_enabled[which]) | S.dma_forced[which]; }

// A channel's four registers have four aliases, each with a different register last. Writing that one triggers it.
static u32 *dma_register(u32 offset) {
    static const u8 order[16] = {0, 1, 2, 3, 3, 0, 1, 2, 3, 2, 0, 1, 3, 1, 2, 0};
    return &S.dma[offset >> 6].from + order[offset >> 2 & 15];
}

static u32 dma_read(u32 offset) {
    u32 second = offset >> 4 & 1, channel = offset >> 6, value;
    if (offset < 0x300) {
        if (dma_register(offset) == &S.dma[channel].count) return S.dma[channel].left;
        value = *dma_register(offset);
        if (dma_register(offset) != &S.dma[channel].control) return value;
        if (value & (DMA_READ_ERROR | DMA_WRITE_ERROR)) value |= 1u << 31;
        return value | (S.dma_busy >> channel & 1) << 24;
    }
    switch (offset) {
    case 0x400: return S.dma_raised;
    case 0x404: case 0x414: return S.dma_enabled[second];
    case 0x408: case 0x418: return S.dma_forced[second];
    case 0x40c: case 0x41c: return dma_asks(second);
    case 0x438:
        value = SNIFF_CONTROL >> 10 & 1 ? reversed(SNIFF_DATA) : SNIFF_DATA;
        return SNIFF_CONTROL >> 11 & 1 ? ~value : value;
    case 0x420: case 0x424: case 0x428: case 0x42c: case 0x434: return S.quick[0][offset >> 2 & 255];
    case 0x448: return 12;
    }
    return offset >= 0x800 && offset < 0xb00 && (offset & 63) == 4 ? S.dma[channel & 15].count : 0;
}

static void dma_write(u32 offset, u32 value, u32 cleared) {
    u32 second = offset >> 4 & 1, *its;
    S.attention = 1;
    if (offset < 0x300) {
        its = dma_register(offset);
        if (its == &S.dma[offset >> 6].control) { // writing 1 clears an error bit
            u32 errors = DMA_READ_ERROR | DMA_WRITE_ERROR;
            value = (value & 0xffffff) | (*its & errors & ~cleared);
        }
        *its = value;
        if ((offset >> 2 & 3) != 3) return;
        if (value) dma_start(offset >> 6);
        else if (S.dma[offset >> 6].control & DMA_QUIET) S.dma_raised |= 1u << (offset >> 6); // the end of a list
        dma_run();
        return;
    }
    switch (offset) {
    case 0x400: case 0x40c: case 0x41c: S.dma_raised &= ~cleared; return;
    case 0x404: case 0x414: S.dma_enabled[second] = value; return;
    case 0x408: case 0x418: S.dma_forced[second] = value; return;
    case 0x420: case 0x424: case 0x428: case 0x42c: case 0x434: case 0x438:
        S.quick[0][offset >> 2 & 255] = value;
        return;
    case 0x430:
        for (u32 channel = 0; channel < 12; channel++) if (value >> channel & 1) dma_start(channel);
        dma_run();
        return;
    case 0x444: S.dma_busy &= ~value; // abort
    }
}
