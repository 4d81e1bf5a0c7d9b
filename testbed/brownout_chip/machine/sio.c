// The single-cycle I/O block of both cores: the divider, spin locks, pins, and the mailboxes between the cores. Also
// the GPIO interrupts, and the launch of core 1.
#include "state.h"

// --- the divider's registers, in order: unsigned dividend and divisor, signed dividend and divisor, quotient,
// remainder, status. Writing any of the first four starts a division.
static inline __attribute__((always_inline)) void divide(u32 which, u32 value) {
    u32 *all = S.divider;
    all[which & 1] = all[(which & 1) + 2] = value;
    s32 a = (s32)all[0], b = (s32)all[1];
    if (!b) {
        all[4] = which < 2 || a >= 0 ? ~0u : 1;
        all[5] = (u32)a;
    } else if (which < 2) {
        all[4] = (u32)a / (u32)b;
        all[5] = (u32)a % (u32)b;
    } else {
        all[4] = b == -1 ? 0u - (u32)a : (u32)(a / b);
        all[5] = b == -1 ? 0 : (u32)(a % b);
    }
    all[6] = 3; // ready, and not read yet
}

// --- pins. An output reads as the program drives it, an externally held pin as held, a floating pin as pulled.

static u32 pins_in(void) {
    u32 outside = (S.gpio_pins & S.gpio_held) | (S.gpio_pulled & ~S.gpio_held);
    return (S.gpio_out & S.gpio_enable) | (outside & ~S.gpio_enable);
}

// Each word holds the interrupts of eight pins, four bits each: low, high, falling edge, rising edge.
#define PINS_EDGES (0xf0 >> 2)
#define PINS_ENABLED(core) ((0x100 + 0x30 * (core)) >> 2)
#define PINS_FORCED(core) (PINS_ENABLED(core) + 4)

static void pins_changed(void) {
    u32 pins = pins_in(), changed = pins ^ S.gpio_were;
    S.gpio_were = pins;
    if (changed) S.attention = 1;
    for (; changed; changed &= changed - 1) {
        u32 pin = (u32)__builtin_ctz(changed);
        S.plain[5][PINS_EDGES + pin / 8] |= (pins >> pin & 1 ? 8u : 4u) << pin % 8 * 4;
    }
}

static void pad_written(u32 pin, u32 value) { // bit 3: pull-up
    S.gpio_pulled = (S.gpio_pulled & ~(1u << pin)) | (value >> 3 & 1) << pin;
    pins_changed();
}

static u32 pins_raised(u32 word) {
    u32 raised = S.plain[5][PINS_EDGES + word];
    for (u32 pin = 0; pin < 8; pin++) raised |= (S.gpio_were >> (word * 8 + pin) & 1 ? 2u : 1u) << pin * 4;
    return raised;
}

static u32 pins_ask(u32 core, u32 word) {
    u32 enabled = S.plain[5][PINS_ENABLED(core) + word];
    return (enabled ? pins_raised(word) & enabled : 0) | S.plain[5][PINS_FORCED(core) + word];
}

static u32 pins_read(u32 offset) {
    u32 word = offset >> 2 & 3;
    if (offset >> 4 == 0x0f) return pins_raised(word);
    if (offset >> 4 == 0x12 || offset >> 4 == 0x15) return pins_ask(offset >> 4 == 0x15, word);
    return S.plain[5][offset >> 2];
}

static void pins_write(u32 offset, u32 value, u32 cleared) {
    if (offset >> 4 == 0x0f) S.plain[5][offset >> 2] &= ~cleared;
    else S.plain[5][offset >> 2] = value;
    S.attention = 1;
}

// --- mailboxes: one core writes and the other reads, up to eight words

static void post(Core *to, u32 word) {
    if (to->mail_count < 8) to->mail[to->mail_count++] = word;
    to->event = S.attention = 1;
}

static u32 mail_read(void) {
    u32 word = S.mail[0];
    if (!S.mail_count) return 0;
    S.mail_count--;
    for (u32 i = 0; i < S.mail_count; i++) S.mail[i] = S.mail[i + 1];
    S.attention = 1;
    return word;
}

// Core 1 waits in the ROM and echoes each word, until it has received 1, its vector table, stack and entry point.
static void launch(u32 word) {
    u32 *heard = S.launch;
    post(&S.core, word);
    heard[0] = heard[1], heard[1] = heard[2], heard[2] = heard[3], heard[3] = word;
    if (heard[0] != 1 || !word) return;
    S.other = (Core){.which = 1, .vtor = heard[1], .systick_next_ps = NEVER, .own_ps = now_ps()};
    S.other.r[13] = heard[2];
    S.other.r[14] = ROM_WAITS; // its program's return address
    S.other.r[15] = word & ~1u;
    S.other.divider[6] = 1;
    S.core1_on = 1;
}

static void core1_reset(u32 was, u32 value) { // bit 16 holds it in reset; on release it sends a 0
    if (value & 1 << 16) S.core1_on = 0, memset(S.launch, 0, sizeof S.launch);
    else if (was & 1 << 16) post(&S.core, 0);
}

// --- the registers

static u32 sio_read(u32 offset) {
    u32 lock = 1u << (offset >> 2 & 31), is_free;
    switch (offset) {
    case 0x00: return S.which;
    case 0x04: return pins_in();
    case 0x08: return 0x3e; // the flash's pins; the boot button is not held
    case 0x10: return S.gpio_out;
    case 0x20: return S.gpio_enable;
    case 0x50: return (S.core1_on && S.other.mail_count == 8 ? 0 : 2) | (S.mail_count ? 1 : 0);
    case 0x58: return mail_read();
    case 0x5c: return S.locks;
    case 0x70: S.divider[6] = 1; return S.divider[4];
    }
    if (offset >= 0x60 && offset < 0x7c) return S.divider[(offset - 0x60) >> 2];
    if (offset >= 0x80 && offset < 0x100) S.lacks |= LACKS_INTERPOLATOR;
    if (offset >= 0x100 && offset < 0x180) {
        is_free = ~S.locks & lock;
        S.locks |= lock;
        return is_free;
    }
    return S.quick[6][offset >> 2 & 255];
}

static void sio_write(u32 offset, u32 value) {
    switch (offset) {
    case 0x10: S.gpio_out = value; break;
    case 0x14: S.gpio_out |= value; break;
    case 0x18: S.gpio_out &= ~value; break;
    case 0x1c: S.gpio_out ^= value; break;
    case 0x20: S.gpio_enable = value; break;
    case 0x24: S.gpio_enable |= value; break;
    case 0x28: S.gpio_enable &= ~value; break;
    case 0x2c: S.gpio_enable ^= value; break;
    case 0x54:
        if (S.core1_on) post(&S.other, value);
        else launch(value);
        return;
    case 0x60: case 0x64: case 0x68: case 0x6c: divide((offset - 0x60) >> 2, value); return;
    case 0x70: case 0x74: S.divider[(offset - 0x60) >> 2] = value; S.divider[6] = 3; return;
    default:
        if (offset >= 0x100 && offset < 0x180) S.locks &= ~(1u << ((offset - 0x100) >> 2));
        else S.quick[6][offset >> 2 & 255] = value;
        return;
    }
    pins_changed();
}
