// Serial ports (UART), and SPI and I2C with nothing connected. Sending takes no time, so a program never waits for a
// port.
#include "state.h"

#define IRQ_SPI 18
#define IRQ_SERIAL 20
#define IRQ_I2C 23

// --- UART (an ARM PL011). Interrupt bits: 4: data received, 6: receive timeout, 5: room to send.

static u32 serial_raised(Serial *port) { return (port->in_head != port->in_tail ? 0x50 : 0) | (port->sent ? 0x20 : 0); }

static u32 serial_read(u32 which, u32 offset) {
    Serial *port = &S.serial[which];
    u32 waits = port->in_head - port->in_tail;
    switch (offset) {
    case 0x00:
        S.attention = 1;
        return waits ? port->in[port->in_tail++ % SERIAL_IN] : 0;
    case 0x18: return 0x80 | (waits ? 0 : 0x10); // transmit FIFO empty; receive FIFO empty
    case 0x3c: return serial_raised(port);
    case 0x40: return serial_raised(port) & S.plain[13 + which][0x38 >> 2];
    }
    return S.plain[13 + which][offset >> 2];
}

static void serial_write(u32 which, u32 offset, u32 value) {
    Serial *port = &S.serial[which];
    if (offset == 0x00) {
        port->out[port->out_head++ % SERIAL_OUT] = (u8)value;
        port->sent = 1;
        if ((u8)value == '\n' || port->out_head - port->out_tail >= SERIAL_OUT / 2) S.serial_said = 1;
        else if (!(S.plain[13 + which][0x38 >> 2] & 0x20)) return;
    } else if (offset == 0x44) {
        if (value & 0x20) port->sent = 0;
    } else {
        S.plain[13 + which][offset >> 2] = value;
    }
    S.attention = 1;
}

// --- SPI (PL022): each word sent returns a word of zeros. registers[2] counts the words waiting to be read.

static u32 spi_read(u32 which, u32 offset) {
    u32 *registers = S.plain[15 + which];
    switch (offset) {
    case 0x08: registers[2] -= registers[2] != 0; return 0;
    case 0x0c: return 3 | (registers[2] ? 4 : 0);
    case 0x18: return 8 | (registers[2] ? 6 : 0); // the transmit FIFO is half empty; received words are waiting
    case 0x1c: return spi_read(which, 0x18) & registers[0x14 >> 2];
    }
    return registers[offset >> 2];
}

static void spi_write(u32 which, u32 offset, u32 value) {
    u32 *registers = S.plain[15 + which];
    if (offset == 0x08) registers[2]++;
    else registers[offset >> 2] = value;
    if (offset == 0x14 || S.dma_busy) S.attention = 1;
}

// --- I2C (DesignWare): no device acknowledges its address, so each transfer is aborted and the bus is free again.

#define I2C_GIVEN_UP 0x240 // the interrupt bits for an abort and a stop
#define I2C_RAISED (0x34 >> 2)

static u32 i2c_read(u32 which, u32 offset) {
    u32 *registers = S.plain[17 + which], *raised = registers + I2C_RAISED, was = *raised;
    switch (offset) {
    case 0x2c: return (*raised | 0x10) & registers[0x30 >> 2];
    case 0x34: return *raised | 0x10; // there is room to send
    case 0x40: *raised = 0; S.attention = 1; return 0;
    case 0x54: *raised &= ~0x40u; S.attention = 1; return was >> 6 & 1; // tells pico-sdk that no device answered
    case 0x60: *raised &= ~0x200u; S.attention = 1; return was >> 9 & 1;
    case 0x70: return 6; // transmit FIFO empty
    case 0x74: case 0x78: return 0;
    case 0x80: return *raised & 0x40 ? 1 : 0; // a 7-bit address was not acknowledged
    case 0x9c: return registers[0x6c >> 2] & 1;
    }
    return registers[offset >> 2];
}

static void i2c_write(u32 which, u32 offset, u32 value) {
    if (offset == 0x10) S.plain[17 + which][I2C_RAISED] |= I2C_GIVEN_UP;
    else if (offset != 0x34) S.plain[17 + which][offset >> 2] = value;
    if (offset == 0x10 || offset == 0x30) S.attention = 1;
}

// The interrupt lines that these six ports assert.
static u32 ports_lines(void) {
    u32 lines = 0;
    for (u32 n = 0; n < 2; n++) {
        if (S.plain[13 + n][0x38 >> 2] & serial_raised(&S.serial[n])) lines |= 1u << (IRQ_SERIAL + n);
        if (S.plain[15 + n][0x14 >> 2] && spi_read(n, 0x1c)) lines |= 1u << (IRQ_SPI + n);
        if (S.plain[17 + n][0x30 >> 2] && i2c_read(n, 0x2c)) lines |= 1u << (IRQ_I2C + n);
    }
    return lines;
}
