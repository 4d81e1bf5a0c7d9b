// A reimplementation of the boot ROM's functions. In `rom`, each is an undefined instruction with its number, then `bx
// lr`; the processor calls this file for it. Cycle counts are roughly those in the datasheet.
#include "state.h"

enum {
    LOOK_UP = 1, POPCOUNT, REVERSE, LEADING_ZEROS, TRAILING_ZEROS, FILL, COPY, CONNECT_FLASH, LEAVE_XIP, ERASE, PROGRAM,
    FLUSH_CACHE, ENTER_XIP, USB_BOOT, WAIT_FOR_VECTOR, FLOATS = 0x40, DOUBLES = 0x80,
};

typedef struct { char name[3]; u8 function; } RomFunction;
static const RomFunction rom_functions[] = {
    {"P3", POPCOUNT}, {"R3", REVERSE}, {"L3", LEADING_ZEROS}, {"T3", TRAILING_ZEROS}, {"MS", FILL}, {"S4", FILL},
    {"MC", COPY}, {"C4", COPY}, {"IF", CONNECT_FLASH}, {"EX", LEAVE_XIP}, {"RE", ERASE}, {"RP", PROGRAM},
    {"FC", FLUSH_CACHE}, {"CX", ENTER_XIP}, {"UB", USB_BOOT}, {"WV", WAIT_FOR_VECTOR},
};
#define FUNCTIONS_AT 0x40
#define DATA_AT 0xc0
#define FLOATS_AT 0x100
#define DOUBLES_AT 0x200
#define CODE_AT 0x400

static u32 rom_code(u32 function) { return (CODE_AT + function * 4) | 1; }
#define ROM_WAITS rom_code(WAIT_FOR_VECTOR) // where core 1 waits while it has no program

static void rom_make(void) {
    u16 *at = (u16 *)(rom + FUNCTIONS_AT);
    AS32(rom) = 0x20041f00;
    memcpy(rom + 0x10, "Mu\1\3", 4); // as in chip revision B2
    AS16(rom + 0x14) = FUNCTIONS_AT;
    AS16(rom + 0x16) = DATA_AT;
    AS16(rom + 0x18) = (u16)rom_code(LOOK_UP);
    for (u32 i = 0; i < sizeof rom_functions / sizeof rom_functions[0]; i++) {
        *at++ = AS16(rom_functions[i].name);
        *at++ = (u16)rom_code(rom_functions[i].function);
    }
    at = (u16 *)(rom + DATA_AT);
    *at++ = 'S' | 'F' << 8;
    *at++ = FLOATS_AT;
    *at++ = 'S' | 'D' << 8;
    *at++ = DOUBLES_AT;
    rom[FLOATS_AT - 2] = rom[DOUBLES_AT - 2] = 32;
    for (u32 i = 0; i < 32; i++) {
        AS32(rom + FLOATS_AT + i * 4) = rom_code(FLOATS + i);
        AS32(rom + DOUBLES_AT + i * 4) = rom_code(DOUBLES + i);
    }
    for (u32 i = 0; i < 256; i++) AS32(rom + CODE_AT + i * 4) = 0x4770de00u | i;
}

static u32 rom_look_up(u32 table, u32 code) {
    for (; table + 4 <= ROM_SIZE && AS16(rom + table); table += 4)
        if (AS16(rom + table) == code) return AS16(rom + table + 2);
    return 0;
}

// USB's buffers are memory too.
static u8 *rom_memory(u32 address, u32 size) {
    u32 offset = address - 0x50100000u;
    return offset < 4096 && offset + size <= 4096 ? (u8 *)S.dpram + offset : memory_at(address, size);
}

// Peripherals are accessed by words if everything is aligned, and by bytes otherwise.
static u32 rom_copy(u32 to, u32 from, u32 size) {
    if (!size || to < ROM_SIZE) return 20; // ignored; MicroPython copies to null for empty sets
    u8 *target = rom_memory(to, size), *source = rom_memory(from, size);
    if (target && source && to >> 28 != 1) {
        for (u32 i = 0; i < size; i++) target[i] = source[i];
        misread(from, target, size);
    } else {
        for (u32 done = 0, step, value; done < size; done += step) {
            step = (to | from) & 3 || size - done < 4 ? 1 : 4;
            if (!bus_read(from + done, step, &value) || !bus_write(to + done, step, value)) return 0;
        }
    }
    return (to ^ from) & 3 ? 20 + size * 5 : 20 + size * 5 / 8;
}

static u32 rom_fill(u32 to, u32 value, u32 size) {
    if (!size || to < ROM_SIZE) return 15;
    u8 *target = rom_memory(to, size);
    if (target && to >> 28 != 1) memset(target, (int)value, size);
    else for (u32 done = 0, step; done < size; done += step) {
        step = (to + done) & 3 || size - done < 4 ? 1 : 4;
        if (!bus_write(to + done, step, (value & 255) * 0x01010101u)) return 0;
    }
    return 15 + size / 3;
}

// Returns at once if nothing is left. Otherwise starts one operation, and is called again when it completes.
static void rom_erase(void) {
    u32 size = S.r[2] && !(S.r[0] & (S.r[2] - 1)) && S.r[1] >= S.r[2] && S.r[2] == 0x10000 ? 0x10000 : 0x1000;
    if (!S.r[1]) return;
    flash_begin(FLASH_ERASE, S.r[0] & ~(size - 1), size, erase_time(size) + 4 * SERIAL_BYTE_PS);
    S.r[0] += size;
    S.r[1] = S.r[1] > size ? S.r[1] - size : 0;
    S.stalled = 1;
}

static void rom_program(void) {
    u32 size = S.r[2] < 256 ? S.r[2] : 256;
    u8 *from = memory_at(S.r[1], size);
    if (!size) return;
    if (from) memcpy(S.page, from, size);
    flash_begin(FLASH_PROGRAM, S.r[0], size, PROGRAM_PS + (size + 4) * SERIAL_BYTE_PS);
    S.r[0] += size;
    S.r[1] += size;
    S.r[2] -= size;
    S.stalled = 1;
}

// --- floating point. Denormal inputs and results are flushed to zero, as in the chip's own functions.

typedef union { u32 bits; float value; } Float;

static Float float_of(u32 bits) {
    Float f = {.bits = bits & 0x7f800000u ? bits : bits & 0x80000000u};
    return f;
}

static u32 float_bits(float value) {
    Float f = {.value = value};
    return value != value ? 0x7fc00000u : float_of(f.bits).bits;
}

static Double double_of(u32 low, u32 high) {
    u64 bits = (u64)high << 32 | low;
    Double d = {.bits = bits & 0x7ff0000000000000ull ? bits : bits & 1ull << 63};
    return d;
}

static void answer64(u64 value) { S.r[0] = (u32)value; S.r[1] = (u32)(value >> 32); }

static void answer_double(double value) {
    Double d = {.value = value};
    d = double_of((u32)d.bits, (u32)(d.bits >> 32));
    answer64(value != value ? 0x7ff8000000000000ull : d.bits);
}

// When converting to integers, the ROM rounds down and saturates.
static s64 whole(double value, double low, double high) {
    value = __builtin_floor(value);
    if (value != value) return 0;
    if (value >= 9223372036854775807.0 && high > value) return (s64)0x7fffffffffffffffll;
    return value <= low ? (s64)low : value >= high ? (s64)high : (s64)value;
}

static u64 whole64(double value, u32 is_signed) {
    value = __builtin_floor(value);
    if (value != value) return 0;
    if (is_signed) return value <= -0x1p63 ? 1ull << 63 : value >= 0x1p63 ? ~0ull >> 1 : (u64)(s64)value;
    return value <= 0 ? 0 : value >= 0x1p64 ? ~0ull : (u64)value;
}

static s32 compare(double a, double b) { return a < b ? -1 : a > b; }

// Both tables have the same order; `n` is the index.
static u32 rom_float(u32 n) {
    Float a = float_of(S.r[0]), b = float_of(S.r[1]);
    s64 wide = (s64)((u64)S.r[1] << 32 | S.r[0]);
    u32 *r = S.r;
    double first, second = 0;
    if (curve(n, a.value, b.value, &first, &second)) {
        r[0] = float_bits((float)first);
        if (n == 18) r[1] = float_bits((float)second);
        return 590;
    }
    switch (n) {
    case 0: r[0] = float_bits(a.value + b.value); return 71;
    case 1: r[0] = float_bits(a.value - b.value); return 71;
    case 2: r[0] = float_bits(a.value * b.value); return 69;
    case 3: r[0] = float_bits(a.value / b.value); return 71;
    case 4: case 21: r[0] = (u32)compare(a.value, b.value); return 25;
    case 6: r[0] = float_bits(__builtin_sqrtf(a.value)); return 63;
    case 7: r[0] = (u32)whole(a.value, -0x1p31, 0x1p31 - 1); return 37;
    case 8: r[0] = (u32)whole(a.value * power_of_two((s32)r[1]), -0x1p31, 0x1p31 - 1); return 40;
    case 9: r[0] = (u32)whole(a.value, 0, 0x1p32 - 1); return 38;
    case 10: r[0] = (u32)whole(a.value * power_of_two((s32)r[1]), 0, 0x1p32 - 1); return 39;
    case 11: r[0] = float_bits((float)(s32)r[0]); return 55;
    case 12: r[0] = float_bits((float)((s32)r[0] * power_of_two(-(s32)r[1]))); return 54;
    case 13: r[0] = float_bits((float)r[0]); return 55;
    case 14: r[0] = float_bits((float)(r[0] * power_of_two(-(s32)r[1]))); return 55;
    case 23: r[0] = float_bits((float)wide); return 62;
    case 24: r[0] = float_bits((float)wide * (float)power_of_two(-(s32)r[2])); return 63;
    case 25: r[0] = float_bits((float)(u64)wide); return 59;
    case 26: r[0] = float_bits((float)(u64)wide * (float)power_of_two(-(s32)r[2])); return 60;
    case 27: answer64(whole64(a.value, 1)); return 41;
    case 28: answer64(whole64(a.value * power_of_two((s32)r[1]), 1)); return 41;
    case 29: answer64(whole64(a.value, 0)); return 40;
    case 30: answer64(whole64(a.value * power_of_two((s32)r[1]), 0)); return 40;
    case 31: answer_double(a.value); return 23;
    }
    S.lacks |= LACKS_ROM_FUNCTION;
    return 1;
}

static u32 rom_double(u32 n) {
    Double a = double_of(S.r[0], S.r[1]), b = double_of(S.r[2], S.r[3]);
    s64 wide = (s64)((u64)S.r[1] << 32 | S.r[0]);
    u32 *r = S.r;
    double first, second = 0;
    if (curve(n, a.value, b.value, &first, &second)) {
        answer_double(second);
        if (n == 18) r[2] = r[0], r[3] = r[1];
        answer_double(first);
        return n == 22 ? 2168 : n < 19 ? 1700 : 620;
    }
    switch (n) {
    case 0: answer_double(a.value + b.value); return 91;
    case 1: answer_double(a.value - b.value); return 95;
    case 2: answer_double(a.value * b.value); return 155;
    case 3: answer_double(a.value / b.value); return 183;
    case 4: case 21: r[0] = (u32)compare(a.value, b.value); return 40;
    case 6: answer_double(__builtin_sqrt(a.value)); return 169;
    case 7: r[0] = (u32)whole(a.value, -0x1p31, 0x1p31 - 1); return 75;
    case 8: r[0] = (u32)whole(a.value * power_of_two((s32)r[2]), -0x1p31, 0x1p31 - 1); return 74;
    case 9: r[0] = (u32)whole(a.value, 0, 0x1p32 - 1); return 63;
    case 10: r[0] = (u32)whole(a.value * power_of_two((s32)r[2]), 0, 0x1p32 - 1); return 62;
    case 11: answer_double((s32)r[0]); return 69;
    case 12: answer_double((s32)r[0] * power_of_two(-(s32)r[1])); return 68;
    case 13: answer_double(r[0]); return 64;
    case 14: answer_double(r[0] * power_of_two(-(s32)r[1])); return 62;
    case 23: answer_double((double)wide); return 62;
    case 24: answer_double((double)wide * power_of_two(-(s32)r[2])); return 63;
    case 25: answer_double((double)(u64)wide); return 59;
    case 26: answer_double((double)(u64)wide * power_of_two(-(s32)r[2])); return 60;
    case 27: answer64(whole64(a.value, 1)); return 41;
    case 28: answer64(whole64(a.value * power_of_two((s32)r[2]), 1)); return 41;
    case 29: answer64(whole64(a.value, 0)); return 40;
    case 30: answer64(whole64(a.value * power_of_two((s32)r[2]), 0)); return 40;
    case 31: r[0] = float_bits((float)a.value); return 23;
    }
    S.lacks |= LACKS_ROM_FUNCTION;
    return 1;
}

// Returns the number of cycles, or 0 for an invalid address.
static u32 rom_call(u32 function) {
    u32 a = S.r[0];
    if (function >= DOUBLES && function < DOUBLES + 32) return rom_double(function - DOUBLES);
    if (function >= FLOATS && function < FLOATS + 32) return rom_float(function - FLOATS);
    switch (function) {
    case LOOK_UP: S.r[0] = rom_look_up(a, S.r[1] & 0xffff); return 50;
    case POPCOUNT: S.r[0] = (u32)__builtin_popcount(a); return 18;
    case REVERSE:
        for (u32 i = 0; i < 32; i++) S.r[0] = S.r[0] << 1 | (a >> i & 1);
        return 18;
    case LEADING_ZEROS: S.r[0] = a ? (u32)__builtin_clz(a) : 32; return 18;
    case TRAILING_ZEROS: S.r[0] = a ? (u32)__builtin_ctz(a) : 32; return 18;
    case FILL: return rom_fill(a, S.r[1], S.r[2]);
    case COPY: return rom_copy(a, S.r[1], S.r[2]);
    case LEAVE_XIP: S.ssi_enabled = 1; S.ssi_queue_length = S.flash_command_length = 0; return 2000;
    case CONNECT_FLASH: case ENTER_XIP: return 50;
    case FLUSH_CACHE: S.plain[6][3] = 0; flash_select(0); return 50;
    case ERASE: rom_erase(); return 10;
    case PROGRAM: rom_program(); return 10;
    case USB_BOOT: case WAIT_FOR_VECTOR:
        if (S.which && function == WAIT_FOR_VECTOR) S.core1_on = 0;
        else S.halted = BOOT_LOADER;
        S.attention = 1;
        return 1;
    }
    S.lacks |= LACKS_ROM_FUNCTION;
    return 1;
}
