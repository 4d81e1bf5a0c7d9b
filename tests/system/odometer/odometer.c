/* Counts, stores each count in flash and publishes it. Correct: records with a checksum, in two sectors by turns.
   NO_CHECKSUM believes a record whose programming was torn. ONE_SECTOR erases its only record before each write.
   Both bugs show only if the power fails inside a write. */
#include "odometer.h"

struct record {
    unsigned count, check;
};

static char *put(char *to, const char *text) {
    while (*text) *to++ = *text++;
    return to;
}

static char *put_number(char *to, unsigned number) {
    if (number > 9) to = put_number(to, number / 10);
    *to = '0' + number % 10;
    return to + 1;
}

static void tell(const char *what, unsigned count) {
    char line[40], *end = put(put_number(put(line, what), count), "\n");
    console_write(line, end - line);
}

/* MQTT's CONNECT and PUBLISH: a type, a length, a header, a string with its length, and a payload. */
static void send(char type, const char *header, unsigned header_size, const char *text, const char *payload) {
    char packet[80] = {type}, *length = packet + 2;
    while (header_size--) *length++ = *header++;
    char *end = put(length + 2, text);
    length[1] = end - length - 2;
    end = put(end, payload);
    packet[1] = end - packet - 2;
    broker_write(packet, end - packet);
}

void odometer(const char *name, enum bug bug) {
    unsigned count = 0, sector = 0;
    for (unsigned at = 0; at < 2 * SECTOR; at += SECTOR) {
        struct record record;
        flash_read(at, &record, sizeof record);
        int is_valid = record.count != ~0u && (bug == NO_CHECKSUM || record.check == ~record.count);
        if (is_valid && record.count > count) count = record.count, sector = at;
    }
    tell("found count ", count);

    char topic[48] = {0};
    put(put(put(topic, "odometer/"), name), "/state");
    send(0x10, "\0\4MQTT\4\2\0\0", 10, name, "");
    for (;;) {
        count++;
        struct record record = {count, ~count};
        sector = bug == ONE_SECTOR ? 0 : SECTOR - sector;
        flash_erase(sector);
        flash_program(sector, &record, sizeof record);
        tell("promised count ", count);
        send(0x30, "", 0, topic, "counting");
        sleep_a_tick();
    }
}
