/* The odometer on QEMU's ast1030-evb: a Cortex-M4 with an SPI NOR flash. Its second serial port leads to the broker.
   The emulator's command puts the board's number and its bug into memory, as `-device loader` can. */
#include "odometer.h"

#define WORD(at) (*(volatile unsigned *)(at))
#define NUMBER WORD(0x80000)
#define BUG WORD(0x80004)
#define SPI_CONFIG WORD(0x7e620000)
#define SPI_CONTROL WORD(0x7e620010)
#define SPI_DATA (*(volatile unsigned char *)0x80000000)
#define SYSTICK_CONTROL WORD(0xe000e010)
#define SYSTICK_RELOAD WORD(0xe000e014)

enum { CONSOLE = 0x7e784000, MODEM = 0x7e783000, LINE_STATUS = 0x14, HAS_ROOM = 0x20 };
enum { WRITABLE = 1 << 16, SELECTED = 3, DESELECTED = 7 };
enum { PROGRAM = 0x02, READ = 0x03, WRITE_ENABLE = 0x06, ERASE = 0x20 };

void *memset(void *to, int byte, unsigned size) {
    for (volatile char *at = to; size--;) *at++ = byte;
    return to;
}

static void begin(unsigned char command, unsigned at) {
    if (command != READ) SPI_CONTROL = SELECTED, SPI_DATA = WRITE_ENABLE, SPI_CONTROL = DESELECTED;
    SPI_CONTROL = SELECTED;
    SPI_DATA = command, SPI_DATA = at >> 16, SPI_DATA = at >> 8, SPI_DATA = at;
}

void flash_read(unsigned at, void *to, unsigned size) {
    begin(READ, at);
    for (char *byte = to; size--;) *byte++ = SPI_DATA;
    SPI_CONTROL = DESELECTED;
}

void flash_program(unsigned at, const void *from, unsigned size) {
    begin(PROGRAM, at);
    for (const char *byte = from; size--;) SPI_DATA = *byte++;
    SPI_CONTROL = DESELECTED;
}

void flash_erase(unsigned at) {
    begin(ERASE, at);
    SPI_CONTROL = DESELECTED;
}

static void uart_write(unsigned uart, const char *data, unsigned size) {
    for (; size--; WORD(uart) = *data++)
        while (!(WORD(uart + LINE_STATUS) & HAS_ROOM)) continue;
}

void console_write(const char *text, unsigned size) { uart_write(CONSOLE, text, size); }

void broker_write(const char *packet, unsigned size) { uart_write(MODEM, packet, size); }

void sleep_a_tick(void) { __asm__ volatile("wfi"); }

static void tick(void) {}

void start(void) {
    char name[] = {'b', '0' + NUMBER, 0};
    SPI_CONFIG |= WRITABLE;
    SPI_CONTROL = DESELECTED;
    SYSTICK_RELOAD = 10000000; /* 50 ms at 200 MHz */
    SYSTICK_CONTROL = 7;
    odometer(name, BUG);
}

__attribute__((section(".vectors"), used)) static void *const vectors[16] = {(void *)0x70000, start, [15] = tick};
