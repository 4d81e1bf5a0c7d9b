// The USB controller in device mode, and the host at the other end of the cable, which enumerates the chip, opens its
// serial port and then transfers bytes. Nothing is polled: the host acts one packet time after a buffer is ready.
#include "state.h"

#define PULL_UP (1u << 16)
#define AVAILABLE (1u << 10)
#define STALL (1u << 11)
#define FULL (1u << 15)
#define DOUBLE (1u << 30)
#define BUFFERS_RAISED (1u << 4)
#define RESET_RAISED (1u << 12)
#define SETUP_RAISED (1u << 16)
#define FRAME_RAISED (1u << 17)
#define DEBOUNCE_PS (100 * MS) // as Linux does
#define RESET_PS (10 * MS)
#define PACKET_PS(bytes) ((20 + (bytes) * 2 / 3) * US)
#define PATIENCE_PS (500 * MS) // how long a device may take to answer before it is reset
#define MOST_TRIES 8

enum { UNPLUGGED, DEBOUNCE, IN_RESET, SETUP, DATA, STATUS, OPEN };

// The host's requests, in order. The data of the line-coding request is in `line_coding`: 115200 baud, 8N1.
static const u8 requests[][8] = {
    {0x80, 6, 0, 1, 0, 0, 18, 0},  // get the device descriptor
    {0x00, 5, 1, 0, 0, 0, 0, 0},   // set its address to 1
    {0x80, 6, 0, 2, 0, 0, 0, 2},   // get its configuration
    {0x00, 9, 1, 0, 0, 0, 0, 0},   // select that configuration
    {0x21, 0x20, 0, 0, 0, 0, 7, 0},
    {0x21, 0x22, 3, 0, 0, 0, 0, 0}, // open the port
};
#define REQUESTS (sizeof requests / sizeof requests[0])
static const u8 line_coding[7] = {0, 0xc2, 1, 0, 0, 0, 8};

static u32 *buffer_control(u32 endpoint, u32 out) { return &S.dpram[(0x80 + endpoint * 8 + (out ? 4 : 0)) >> 2]; }

static u8 *buffer_of(u32 endpoint, u32 out) {
    u32 at = endpoint ? S.dpram[(endpoint * 8 + (out ? 4 : 0)) >> 2] & 0xfc0 : 0x100;
    return (u8 *)S.dpram + at;
}

// Marks an endpoint's transfer as complete: bit 2n is IN, 2n + 1 is OUT.
static void usb_done(u32 endpoint, u32 out) {
    S.usb_buffers |= 1u << (endpoint * 2 + (out ? 1 : 0));
}

// Fetches one packet from the chip and returns its length, or -1 if none is ready or it does not fit.
static int usb_fetch(u32 endpoint, u8 *to, u32 room) {
    u32 *control = buffer_control(endpoint, 0), length, second;
    u8 *data = buffer_of(endpoint, 0);
    u32 twice = endpoint && S.dpram[endpoint * 8 >> 2] & DOUBLE;
    second = twice && !(*control & AVAILABLE) && *control >> 16 & AVAILABLE ? 16 : 0;
    if (!(*control >> second & AVAILABLE)) return -1;
    length = *control >> second & 0x3ff;
    if (length > room) return -1;
    memcpy(to, data + (second ? 64 : 0), length);
    *control &= ~((AVAILABLE | FULL) << second);
    if (second || !(*control >> 16 & AVAILABLE) || !twice) usb_done(endpoint, 0);
    return (int)length;
}

static int usb_give(u32 endpoint, const u8 *from, u32 length) {
    u32 *control = buffer_control(endpoint, 1);
    if (!(*control & AVAILABLE)) return 0;
    memcpy(buffer_of(endpoint, 1), from, length);
    *control = (*control & ~(AVAILABLE | 0x3ffu)) | FULL | length;
    usb_done(endpoint, 1);
    return 1;
}

// Finds the control interface and the two data endpoints of the first serial port.
static void usb_read_configuration(void) {
    u32 class = 0;
    S.usb_port = 0;
    for (u32 at = 0; at + 6 < S.usb_received && S.usb_reply[at]; at += S.usb_reply[at]) {
        u8 *descriptor = S.usb_reply + at;
        if (descriptor[1] == 4) class = descriptor[5];
        if (descriptor[1] == 4 && class == 2 && !S.usb_data_in) S.usb_port = descriptor[2];
        if (descriptor[1] != 5 || (descriptor[3] & 3) != 2 || class != 10) continue;
        u32 *which = descriptor[2] & 0x80 ? &S.usb_data_in : &S.usb_data_out;
        if (!*which) *which = descriptor[2] & 15;
    }
}

static void usb_next(void) {
    if (S.usb_step == 2) usb_read_configuration();
    S.usb_step++;
    if (S.usb_step == 4 && !S.usb_data_in) S.usb_step = REQUESTS; // no port to open, as with a keyboard
    S.usb_stage = S.usb_step < REQUESTS ? SETUP : OPEN;
    if (S.usb_stage == OPEN) S.usb_ready = S.usb_data_in != 0;
    S.usb_next_ps = S.now_ps + 100 * US;
}

static void usb_carry(void) {
    u8 packet[64];
    int length;
    u32 waits = S.in_head - S.in_tail;
    if (!S.usb_ready) return;
    while (CABLE_OUT - (S.out_head - S.out_tail) >= 64 && (length = usb_fetch(S.usb_data_in, packet, 64)) >= 0) {
        for (int i = 0; i < length; i++) S.cable_out[S.out_head++ % CABLE_OUT] = packet[i];
    }
    if (waits && *buffer_control(S.usb_data_out, 1) & AVAILABLE) {
        if (waits > 64) waits = 64;
        for (u32 i = 0; i < waits; i++) packet[i] = S.cable_in[(S.in_tail + i) % CABLE_IN];
        if (usb_give(S.usb_data_out, packet, waits)) S.in_tail += waits;
    }
}

// Performs the host's next step.
static void usb_event(void) {
    const u8 *request = requests[S.usb_step < REQUESTS ? S.usb_step : 0];
    u32 wanted = request[6] | request[7] << 8, inwards = request[0] & 0x80;
    int length;
    S.usb_next_ps = NEVER;
    if ((S.usb_stage == DATA || S.usb_stage == STATUS) && S.usb_until_ps <= S.now_ps) {
        if (S.usb_tries++ == MOST_TRIES) return;
        S.usb_stage = DEBOUNCE;
    }
    switch (S.usb_stage) {
    case DEBOUNCE:
        S.usb_stage = IN_RESET;
        S.usb_sie |= 1u << 19;
        S.usb_next_ps = S.now_ps + RESET_PS;
        break;
    case IN_RESET:
        S.usb_sie |= 1u << 16 | 1u << 2; // connected; the line is idle
        S.usb_stage = SETUP;
        S.usb_step = S.usb_data_in = S.usb_data_out = 0;
        S.usb_next_ps = S.now_ps + RESET_PS;
        break;
    case SETUP:
        memcpy(S.dpram, request, 8);
        if (S.usb_step > 3) S.dpram[1] |= S.usb_port;
        S.usb_until_ps = S.now_ps + PATIENCE_PS;
        S.usb_sie |= 1u << 17;
        S.usb_received = 0;
        S.usb_stage = wanted ? DATA : STATUS;
        break;
    case DATA:
        if (*buffer_control(0, 0) & STALL) {
            usb_next();
        } else if (inwards) {
            length = usb_fetch(0, S.usb_reply + S.usb_received, sizeof S.usb_reply - S.usb_received);
            if (length < 0) break;
            S.usb_received += (u32)length;
            if (length < 64 || S.usb_received >= wanted) S.usb_stage = STATUS;
        } else if (usb_give(0, line_coding, wanted)) {
            S.usb_stage = STATUS;
        }
        break;
    case STATUS: // an empty packet in the opposite direction
        if (*buffer_control(0, 0) & STALL ||
            (inwards && wanted ? usb_give(0, 0, 0) : usb_fetch(0, S.usb_reply, 0) == 0)) usb_next();
        break;
    case OPEN: usb_carry(); break;
    }
    if ((S.usb_stage == DATA || S.usb_stage == STATUS) && S.usb_until_ps < S.usb_next_ps) S.usb_next_ps = S.usb_until_ps;
}

// Schedules the host one packet time from now, because the chip has touched a buffer or there is input for it.
static void usb_kick(u32 bytes) {
    u64 at = now_ps() + PACKET_PS(bytes);
    if (S.usb_stage >= DATA && at < S.usb_next_ps) S.usb_next_ps = at;
    S.attention = 1;
}

static u32 usb_raised(void) {
    u32 raised = S.usb_raised;
    if (S.usb_buffers) raised |= BUFFERS_RAISED;
    if (S.usb_sie & 1u << 19) raised |= RESET_RAISED;
    if (S.usb_sie & 1u << 17) raised |= SETUP_RAISED;
    return raised;
}

static void usb_reset(void) {
    S.usb_raised = S.usb_sie = S.usb_buffers = S.usb_inte = S.usb_control = S.usb_ready = 0;
    S.usb_stage = UNPLUGGED;
    S.usb_next_ps = S.usb_frame_ps = NEVER;
    S.in_tail = S.in_head;
    memset(S.quick[1], 0, sizeof S.quick[1]);
}

// A frame begins every millisecond. Frames matter only while the chip has their interrupt enabled.
static void usb_frames(void) {
    u32 wanted = S.usb_stage >= SETUP && S.usb_inte & FRAME_RAISED;
    if (!wanted) S.usb_frame_ps = NEVER;
    else if (S.usb_frame_ps == NEVER) S.usb_frame_ps = (now_ps() / MS + 1) * MS;
}

static void usb_frame_event(void) {
    S.usb_raised |= FRAME_RAISED;
    S.usb_frame_ps = (S.now_ps / MS + 1) * MS;
}

static u32 usb_read(u32 offset) {
    switch (offset) {
    case 0x48: // reading the frame number clears its interrupt
        S.usb_raised &= ~FRAME_RAISED;
        S.attention = 1;
        return (u32)(now_ps() / MS) & 0x7ff;
    case 0x4c: return S.usb_control;
    case 0x50: return S.usb_sie;
    case 0x58: return S.usb_buffers;
    case 0x64: return S.usb_aborted;
    case 0x8c: return usb_raised();
    case 0x90: return S.usb_inte;
    case 0x98: return usb_raised() & S.usb_inte;
    }
    return S.quick[1][offset >> 2 & 255];
}

// `cleared`: the bits to clear, for registers in which writing 1 clears a bit.
static void usb_write(u32 offset, u32 value, u32 cleared) {
    S.attention = 1;
    switch (offset) {
    case 0x4c:
        S.usb_control = value;
        if (value & PULL_UP && S.usb_stage == UNPLUGGED) {
            S.usb_stage = DEBOUNCE;
            S.usb_tries = 0;
            S.usb_next_ps = now_ps() + DEBOUNCE_PS;
        } else if (!(value & PULL_UP) && S.usb_stage != UNPLUGGED) {
            S.usb_stage = UNPLUGGED;
            S.usb_next_ps = NEVER;
            S.usb_ready = 0;
        }
        return;
    case 0x50: S.usb_sie &= ~(cleared & 0xff0f0810u); return;
    case 0x58: S.usb_buffers &= ~cleared; return;
    case 0x60: S.usb_aborted |= value; break;
    case 0x64: S.usb_aborted &= ~cleared; return;
    case 0x90: S.usb_inte = value; usb_frames(); return;
    }
    S.quick[1][offset >> 2 & 255] = value;
}
