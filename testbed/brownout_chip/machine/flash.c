// The flash behind the SSI: a W25Q16JV with its datasheet's typical timings. If power fails during an operation, the
// host computes the cells' contents; see ../torn.py.
// Both the ROM's functions (rom.c) and programs that drive the flash directly end up here.
#include "state.h"

#define PROGRAM_PS (400 * US)  // a page
#define ERASE_PS (45 * MS)     // 4 KiB
#define ERASE_32K_PS (120 * MS)
#define ERASE_64K_PS (150 * MS)
#define SERIAL_BYTE_PS 384000ull // the ROM's clock for commands: 125 MHz / 6, one bit at a time

// Completes the operation in progress.
static void flash_settle(void) {
    u32 at = S.flash_address;
    if (S.flash_kind == FLASH_PROGRAM)
        for (u32 i = 0; i < S.flash_length; i++) flash[(at & ~255u) | ((at + i) & 255)] &= S.page[i] | strays(weakness.programs);
    else if (S.flash_kind == FLASH_ERASE && weakness.erases)
        for (u32 i = 0; i < S.flash_length; i++) flash[at + i] |= (u8)~strays(weakness.erases);
    else if (S.flash_kind == FLASH_ERASE) memset(flash + at, 0xff, S.flash_length);
    S.flash_kind = FLASH_IDLE;
    S.flash_until_ps = NEVER;
}

static void flash_begin(u32 kind, u32 address, u32 length, u64 takes_ps) {
    u32 number = S.flash_operations++;
    S.flash_kind = kind;
    S.flash_address = address & (FLASH_SIZE - 1);
    S.flash_length = length;
    S.flash_from_ps = now_ps();
    S.flash_until_ps = S.flash_from_ps + takes_ps;
    operations[number % MOST_OPERATIONS] = (Operation){S.flash_from_ps, kind, S.flash_address, length, number};
    if (kind == FLASH_PROGRAM) S.flash_programs++;
    else S.flash_erases++;
    if (S.cut_operation && S.flash_operations == S.cut_operation) {
        S.torn_part = S.cut_part + 1;
        S.flash_until_ps = NEVER;
        S.halted = POWER_FAILED;
    }
    S.attention = 1;
}

static u64 erase_time(u32 length) {
    return length == 0x1000 ? ERASE_PS : length == 0x8000 ? ERASE_32K_PS : length == 0x10000 ? ERASE_64K_PS : 5000 * MS;
}

static void flash_event(void) {
    if (S.flash_until_ps > S.now_ps) return;
    flash_settle();
}

// Cuts power now. A program in progress has one part per byte; an erase has 256 parts.
static void flash_lose_power(void) {
    if (S.flash_kind == FLASH_IDLE || S.torn_part) return;
    u64 takes = S.flash_until_ps - S.flash_from_ps, done = S.now_ps - S.flash_from_ps;
    S.torn_part = (u32)(done * (S.flash_kind == FLASH_ERASE ? 256 : S.flash_length) / takes) + 1;
    S.flash_until_ps = NEVER;
}

// Chip select has gone high, so the bytes received form a complete command.
static void flash_command_end(void) {
    u8 *said = S.flash_command;
    u32 length = S.flash_command_length, at = (u32)said[1] << 16 | (u32)said[2] << 8 | said[3], size = 0;
    S.flash_command_length = 0;
    if (!length || S.flash_kind != FLASH_IDLE) return;
    if (said[0] == 0x06) S.flash_write_enabled = 1;
    if (said[0] == 0x04) S.flash_write_enabled = 0;
    if (!S.flash_write_enabled) return;
    if (said[0] == 0x02 && length > 4) {
        memcpy(S.page, said + 4, length - 4);
        flash_begin(FLASH_PROGRAM, at, length - 4, PROGRAM_PS);
    } else if (length == 4 && (said[0] == 0x20 || said[0] == 0x52 || said[0] == 0xd8)) {
        size = said[0] == 0x20 ? 0x1000 : said[0] == 0x52 ? 0x8000 : 0x10000;
        flash_begin(FLASH_ERASE, at & ~(size - 1), size, erase_time(size));
    } else if (said[0] == 0xc7 || said[0] == 0x60) {
        flash_begin(FLASH_ERASE, 0, FLASH_SIZE, erase_time(FLASH_SIZE));
    } else if (said[0] != 0x01 && said[0] != 0x31) {
        return;
    }
    S.flash_write_enabled = 0;
}

// Sends one byte to the flash chip, and returns the byte that it sends back.
static u8 flash_exchange(u8 byte) {
    static const u8 identity[3] = {0xef, 0x40, 0x15};
    u8 *said = S.flash_command;
    u32 n = S.flash_command_length;
    if (n < sizeof S.flash_command) said[S.flash_command_length++] = byte;
    if (!n) return 0xff;
    switch (said[0]) {
    case 0x05: return (u8)((S.flash_kind != FLASH_IDLE) | S.flash_write_enabled << 1);
    case 0x35: return 2; // quad mode is enabled
    case 0x9f: return n <= 3 ? identity[n - 1] : 0;
    case 0x4b: return n >= 5 && n < 13 ? S.unique_id[n - 5] : 0;
    case 0x03: // a read continues for as long as the clock runs
        if (n == 3) S.flash_read_at = (u32)said[1] << 16 | (u32)said[2] << 8 | said[3];
        if (n < 4) return 0;
        S.flash_command_length = 4;
        flash_is_read(S.flash_read_at & (FLASH_SIZE - 1), 1);
        return flash[S.flash_read_at++ & (FLASH_SIZE - 1)];
    }
    return 0;
}

static void flash_select(u32 selected) {
    if (S.flash_selected && !selected) flash_command_end();
    S.flash_selected = selected;
}

// The XIP cache's registers. It streams words to any reader, and rejects flash writes except to the cached alias.
#define CACHE_REGISTERS S.quick[4]
#define CACHE_CONTROL CACHE_REGISTERS[0]
#define CACHE_REFUSES 2u
#define STREAM_AT CACHE_REGISTERS[5]
#define STREAM_LEFT CACHE_REGISTERS[6]

static u32 stream_read(void) {
    u8 *from = memory_at(0x10000000u | (STREAM_AT & 0xfffffcu), 4);
    if (!STREAM_LEFT) return 0;
    STREAM_LEFT--;
    STREAM_AT += 4;
    return AS32(from);
}

static u32 cache_read(u32 offset) {
    switch (offset) {
    case 0x08: return 1 | (STREAM_LEFT ? 0 : 2); // it is flushed
    case 0x1c: return stream_read();
    }
    return CACHE_REGISTERS[offset >> 2 & 255];
}

static void cache_write(u32 offset, u32 value) {
    if (offset != 0x0c && offset != 0x10) CACHE_REGISTERS[offset >> 2 & 255] = value; // hits are not counted
    if (S.dma_busy) S.attention = 1;
}

// The SSI's registers.
static u32 ssi_read(u32 offset) {
    u32 value;
    switch (offset) {
    case 0x08: return S.ssi_enabled;
    case 0x24: return S.ssi_queue_length;
    case 0x28: // status: ready to send; data to read
        if (!S.flash_selected) flash_command_end();
        return 6 | (S.ssi_queue_length ? 8 : 0);
    case 0x58: return 0x51535049;
    case 0x5c: return 0x3430312a;
    case 0x60:
        if (!S.ssi_queue_length) return 0;
        value = S.ssi_queue[0];
        S.ssi_queue_length--;
        for (u32 i = 0; i < S.ssi_queue_length; i++) S.ssi_queue[i] = S.ssi_queue[i + 1];
        return value;
    }
    return S.quick[7][offset >> 2 & 255];
}

static void ssi_write(u32 offset, u32 value) {
    if (offset == 0x60) {
        if (S.ssi_enabled && S.ssi_queue_length < sizeof S.ssi_queue) {
            u8 back = flash_exchange((u8)value);
            S.ssi_queue[S.ssi_queue_length++] = back;
        }
    } else if (offset == 0x08) {
        S.ssi_enabled = value & 1;
        if (!S.ssi_enabled) {
            S.ssi_queue_length = 0;
            if (!S.flash_selected) flash_command_end();
        }
    }
    S.quick[7][offset >> 2 & 255] = value;
}
