/* The odometer as a Linux process: odometer FLASH HOST PORT NAME BUG [mapped]
   It writes its flash with pwrite, or stores to a mapping without any system call, as Zephyr's native_sim does. */
#include <arpa/inet.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "odometer.h"

static int file, broker;
static char *mapping;

void flash_read(unsigned at, void *to, unsigned size) {
    if (pread(file, to, size, at) != size) abort();
}

void flash_program(unsigned at, const void *from, unsigned size) {
    if (mapping) memcpy(mapping + at, from, size);
    else if (pwrite(file, from, size, at) != size) abort();
}

void flash_erase(unsigned at) {
    char erased[SECTOR];
    flash_program(at, memset(erased, 0xff, SECTOR), SECTOR);
}

void console_write(const char *text, unsigned size) {
    if (write(1, text, size) != size) abort();
}

void broker_write(const char *packet, unsigned size) { send(broker, packet, size, MSG_NOSIGNAL); }

void sleep_a_tick(void) { usleep(50000); }

int main(int count, char **words) {
    if (count < 6 || (file = open(words[1], O_RDWR)) < 0) return 2;
    if (count > 6) mapping = mmap(0, 2 * SECTOR, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    struct sockaddr_in address = {AF_INET, htons(atoi(words[3])), {inet_addr(words[2])}};
    broker = socket(AF_INET, SOCK_STREAM, 0);
    connect(broker, (struct sockaddr *)&address, sizeof address);
    odometer(words[4], atoi(words[5]));
}
