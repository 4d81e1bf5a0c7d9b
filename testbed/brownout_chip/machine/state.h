// The complete state of a chip. Everything that can change is in `S`, `ram` and `flash`, which make up a snapshot.
// Times are picoseconds since power-on, because a processor cycle is not a whole number of nanoseconds.
#ifndef STATE_H
#define STATE_H

typedef unsigned char u8;
typedef signed char s8;
typedef unsigned short u16;
typedef short s16;
typedef unsigned int u32;
typedef int s32;
typedef unsigned long long u64;
typedef long long s64;

#define EXPORT(name) __attribute__((export_name(#name)))
#define FLASH_SIZE 0x200000u
#define RAM_SIZE 0x42000u
#define ROM_SIZE 0x4000u
#define NEVER (~0ull)
#define US 1000000ull // picoseconds
#define MS 1000000000ull
#define CABLE_IN 4096u
#define CABLE_OUT 16384u
#define MOST_OPERATIONS 4096u
#define SERIAL_IN 256u
#define SERIAL_OUT 4096u

// Why the processor has stopped permanently.
enum { RUNNING, LOCKED_UP, POWER_FAILED, BOOT_LOADER, NO_IMAGE, BREAKPOINT };

// Features that a program used but this emulator lacks. The host reports them; the program continues.
enum { LACKS_PIO = 1, LACKS_PULSES = 2, LACKS_ROM_FUNCTION = 4, LACKS_INTERPOLATOR = 8, LACKS_CACHE_RAM = 16 };

enum { FLASH_IDLE, FLASH_PROGRAM, FLASH_ERASE };

typedef struct {
    u64 at_ps;
    u32 kind, address, length, number;
} Operation;

// The state of one core. The running core is an anonymous member of `State`, so that `S.r` has a fixed address
// whichever core is running.
// r[13] is the active stack pointer; the other one is in `other_sp`.
// N: bit 31 of `negative`; Z: `zero` is 0; C: 0 or 1; V: bit 31 of `overflow`.
// Exceptions: bit n is interrupt n; `system` has those below 16 by their number.
#define CORE struct { \
    u32 r[16], negative, zero, carry, overflow; \
    u32 which, primask, control, ipsr, other_sp, vtor, scr; \
    u32 event, sleeping, waits_for_event; \
    u32 lines, pending, enabled, active, system_pending, system_active; \
    u8 priority[32], system_priority[16]; \
    u32 systick_control, systick_reload; \
    u64 systick_from_ps, systick_next_ps, systick_wraps; /* wraps: how many COUNTFLAG has reported */ \
    u64 own_ps; /* this core's own time, when two cores take turns */ \
    u32 divider[7], mail[8], mail_count; \
}
typedef CORE Core;

// A serial port: input waiting for the program, and output waiting for the host.
typedef struct {
    u32 in_head, in_tail, out_head, out_tail, sent;
    u8 in[SERIAL_IN], out[SERIAL_OUT];
} Serial;

// A DMA channel: its registers, the transfers left in the current sequence, and when the next one is due if time paces
// them.
typedef struct {
    u32 from, to, count, control, left;
    u64 due_ps;
} Channel;

typedef struct {
    union {
        CORE;
        Core core; // the running core; core 0 between calls from the host
    };
    Core other;
    u32 core1_on, launch[4];
    u32 ends, target; // why the instruction loop exited, and its branch target
    u32 halted, fault_address, fault_at, fault_code, lacks, resets; // fault_code: the instruction
    u32 fault_is_call; // the fault being raised is an escalated SVC

    // Time.
    u64 now_ps, end_ps; // end_ps: when the current slice ends
    s32 left;           // cycles until then
    u32 cycle_ps, attention;
    u64 slept_ps;
    u32 paused; // the host has stopped both cores; time and peripherals go on

    // Flash. One operation runs at a time; its data stays in `page` until it completes.
    u32 flash_kind, flash_address, flash_length, flash_write_enabled, flash_command_length, flash_selected;
    u32 flash_read_at;
    u64 flash_from_ps, flash_until_ps;
    u32 flash_operations, flash_programs, flash_erases;
    u32 cut_operation, cut_part; // power fails cut_part parts into that operation; 0: never
    u32 torn_part;               // 1 + the part at which power failed; 0: no operation was in progress
    u32 ssi_enabled, ssi_queue_length, stalled;
    u8 page[256], flash_command[268], ssi_queue[16], unique_id[8];

    // Timer, watchdog, real-time clock.
    u64 timer_from_ps, alarm_ps[4];
    u64 timer_start_us; // what the timer counted at timer_from_ps: 0, unless the host has set it
    u32 alarm[4], alarms_armed, timer_raised, timer_enabled, timer_forced, timer_high;
    u64 watchdog_ps;
    u32 watchdog_control, watchdog_reason, watchdog_scratch[8];
    u64 clock_from_ps;
    u32 clock_setup[2], clock_day, clock_control;

    // USB, and the host at the other end.
    u32 usb_raised, usb_sie, usb_buffers, usb_inte, usb_control, usb_stage, usb_step, usb_received;
    u32 usb_data_in, usb_data_out, usb_port, usb_tries;
    u32 usb_ready, usb_aborted;
    u64 usb_next_ps, usb_frame_ps, usb_until_ps; // usb_until_ps: when the host times out
    u8 usb_reply[512];
    u32 in_head, in_tail, out_head, out_tail;
    u8 cable_in[CABLE_IN], cable_out[CABLE_OUT];

    // Pins: the program's outputs, the externally held levels, the pull-ups, and the levels at the last check.
    u32 gpio_out, gpio_enable, gpio_held, gpio_pins, gpio_pulled, gpio_were;
    u32 locks;
    u64 random;

    Serial serial[2];
    u32 serial_said; // since the host last read, a full line or a lot of output has been sent
    Channel dma[12];
    u32 dma_busy, dma_raised, dma_enabled[2], dma_forced[2];
    u64 dma_goes_on_ps; // when to resume after AT_ONCE transfers

    // ADC and PWM. devices_next_ps: the time of the next event in them, the DMA or the real-time clock.
    u64 adc_ends_ps, pwm_from_ps[8], devices_next_ps;
    u32 adc_waiting;
    u16 adc_queue[4];

    // Registers that only store what was written: 32 peripherals on the slow bus, 8 on the fast one.
    u32 plain[32][256], quick[8][256];
    u32 dpram[1024];
} State;

static State S;
#define GUARD 16 // invalid instructions after each memory, so that running off its end faults
static u8 flash[FLASH_SIZE + GUARD] __attribute__((aligned(16)));
static u8 ram[RAM_SIZE + GUARD] __attribute__((aligned(16)));
static u8 rom[ROM_SIZE + GUARD] __attribute__((aligned(16)));
static Operation operations[MOST_OPERATIONS]; // for the host; not part of a snapshot

#define AS16(pointer) (*(u16 *)(pointer))
#define AS32(pointer) (*(u32 *)(pointer))

// The host's watchpoint, which records when the program first reads these flash cells. Until then, loads at or above
// `from` take the slow path through `memory_at`.
static struct {
    u64 from, until, seen_ps;
} watch;
static u32 flash_quick = FLASH_SIZE;

// A weak supply: one bit in N goes wrong in reads (at or above `from`), programs and erases; 0: none.
static struct {
    u32 from, reads, programs, erases;
} weakness;

static u32 draw(u32 below) {
    S.random = S.random * 6364136223846793005ull + 1442695040888963407ull;
    return (u32)(S.random >> 33) % below;
}

static void misread(u32 address, u8 *read, u32 size) {
    if (!weakness.reads || address >> 26 != 4 || (address & (FLASH_SIZE - 1)) < weakness.from) return;
    for (u32 bits = 8 * size + draw(weakness.reads); bits >= weakness.reads; bits -= weakness.reads) {
        u32 place = draw(8 * size);
        read[place >> 3] ^= (u8)(1u << (place & 7));
    }
}

// Returns a random mask of the bits of a byte that fail to change.
static u8 strays(u32 one_in) {
    u8 bits = 0;
    if (one_in) for (u32 bit = 1; bit < 256; bit <<= 1) if (!draw(one_in)) bits |= (u8)bit;
    return bits;
}

// The current time, even in the middle of a slice.
static inline u64 now_ps(void) { return S.end_ps - (u64)((s64)S.left * (s64)S.cycle_ps); }

void *memcpy(void *to, const void *from, unsigned long size);
void *memset(void *to, int value, unsigned long size);

// The bus, for addresses that are not plain memory. Both return 0 for an invalid address.
static int bus_read(u32 address, u32 size, u32 *value);
static int bus_write(u32 address, u32 size, u32 value);

static void flash_is_read(u32 place, u32 size) {
    if (watch.seen_ps || place >= watch.until || place + size <= watch.from) return;
    watch.seen_ps = now_ps();
    flash_quick = FLASH_SIZE;
}

static u8 *memory_at(u32 address, u32 size) {
    u32 offset = address - 0x20000000u;
    if (offset < RAM_SIZE && offset + size <= RAM_SIZE) return ram + offset;
    if (address >> 26 == 4) {
        flash_is_read(address & (FLASH_SIZE - 1), size);
        return flash + (address & (FLASH_SIZE - 1));
    }
    if (address < ROM_SIZE && address + size <= ROM_SIZE) return rom + address;
    return 0;
}
#endif
