// The real-time clock. It stores a date, adds the elapsed seconds when it is read, and has one alarm.
#include "state.h"

static u32 month_days(u32 year, u32 month) {
    if (month == 2) return year % 4 ? 28 : 29;
    return month == 4 || month == 6 || month == 9 || month == 11 ? 30 : 31;
}

// The time in the low word and the date in the high word, in the format of their registers.
static u64 clock_now(void) {
    u64 seconds = S.clock_control & 1 ? (now_ps() - S.clock_from_ps) / (1000 * MS) : 0;
    u32 year = S.clock_setup[0] >> 12 & 0xfff, month = S.clock_setup[0] >> 8 & 15, day = S.clock_setup[0] & 31;
    u32 time = S.clock_setup[1], weekday = time >> 24 & 7;
    seconds += (time >> 16 & 31) * 3600 + (time >> 8 & 63) * 60 + (time & 63);
    for (u64 days = seconds / 86400; days; days--) {
        weekday = (weekday + 1) % 7;
        if (++day <= month_days(year, month)) continue;
        day = 1;
        if (++month > 12) month = 1, year++;
    }
    seconds %= 86400;
    u32 hours = (u32)(seconds / 3600), minutes = (u32)(seconds / 60 % 60);
    return (u64)(year << 12 | month << 8 | day) << 32 | weekday << 24 | hours << 16 | minutes << 8 | (u32)(seconds % 60);
}

// --- the alarm: it is active during each second in which all of its enabled fields match

#define ALARM_DATE S.plain[23][4]
#define ALARM_TIME S.plain[23][5]
#define ALARM_ON (1u << 28)

static u32 alarm_rings(void) {
    u64 now = clock_now();
    u32 day = (u32)(now >> 32) ^ ALARM_DATE, time = (u32)now ^ ALARM_TIME;
    u32 days[] = {31, 15 << 8, 0xfff << 12}, times[] = {255, 255 << 8, 31 << 16, 7 << 24};
    if (!(ALARM_DATE & ALARM_ON) || !(S.clock_control & 1)) return 0;
    for (u32 n = 0; n < 3; n++) if (ALARM_DATE >> (24 + n) & 1 && day & days[n]) return 0;
    for (u32 n = 0; n < 4; n++) if (ALARM_TIME >> (28 + n) & 1 && time & times[n]) return 0;
    return 1;
}

static u32 clock_raised(void) { return (S.plain[23][9] && alarm_rings()) || S.plain[23][10]; }

static u64 clock_next_ps(void) { // the next second, if the alarm's interrupt is enabled
    if (!S.plain[23][9] || !(ALARM_DATE & ALARM_ON) || !(S.clock_control & 1)) return NEVER;
    return S.clock_from_ps + ((now_ps() - S.clock_from_ps) / (1000 * MS) + 1) * 1000 * MS;
}

static u32 clock_read(u32 offset) {
    u64 now;
    switch (offset) {
    case 0x04: case 0x08: return S.clock_setup[(offset - 4) >> 2];
    case 0x0c: return (S.clock_control & 1) | (S.clock_control & 1) << 1;
    case 0x18: return S.clock_day;
    case 0x10: return ALARM_DATE | (ALARM_DATE & ALARM_ON) << 1;
    case 0x1c: // reading the time latches the date
        now = clock_now();
        S.clock_day = (u32)(now >> 32);
        return (u32)now;
    case 0x20: return alarm_rings();
    case 0x2c: return clock_raised();
    }
    return S.plain[23][offset >> 2];
}

static void clock_write(u32 offset, u32 value) {
    if (offset == 4 || offset == 8) S.clock_setup[(offset - 4) >> 2] = value;
    if (offset == 0x0c) {
        if (value & 0x10 || (value & 1) > (S.clock_control & 1)) S.clock_from_ps = now_ps();
        S.clock_control = value & 1;
    }
    S.plain[23][offset >> 2] = value;
    S.attention = 1;
}

