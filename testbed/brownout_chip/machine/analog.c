// The ADC with its FIFO, and the PWM counters. A conversion takes 2 microseconds. Nothing external is connected to the
// inputs; only the Pico's built-in ones are modelled: a third of its 5 V on input 3, and 27 °C on input 4.
#include "state.h"

#define ADC S.plain[19]
#define ADC_STATUS ADC[0]
#define ADC_QUEUE ADC[2]
#define ADC_CYCLE_FRACTIONS 96 * 256 // per conversion, at 48 MHz
#define ADC_FRACTION_PS(count) ((u64)(count) * 15625 / 192)
#define ADC_MANY 8u
#define QUEUE_OVER (1u << 11)
#define QUEUE_UNDER (1u << 10)

static u32 adc_value(u32 input) { return input == 3 ? 2068 : 876; }

static u64 adc_period(void) {
    u32 every = ADC[4] ? ADC[4] + 256 : 0;
    return ADC_FRACTION_PS(every > ADC_CYCLE_FRACTIONS ? every : ADC_CYCLE_FRACTIONS);
}

// Completes a conversion. Depending on the settings, queues the result, selects the next input, and starts again.
static void adc_event(void) {
    u32 input = ADC_STATUS >> 12 & 7, turns = ADC_STATUS >> 16 & 31, value = adc_value(input);
    ADC[1] = value;
    if (ADC_QUEUE & 1) {
        if (S.adc_waiting == 4) ADC_QUEUE |= QUEUE_OVER;
        else S.adc_queue[S.adc_waiting++] = (u16)(ADC_QUEUE & 2 ? value >> 4 : value);
    }
    if (turns) {
        do input = (input + 1) % 5;
        while (!(turns >> input & 1));
        ADC_STATUS = (ADC_STATUS & ~0x7000u) | input << 12;
    }
    S.adc_ends_ps = ADC_STATUS & ADC_MANY ? S.adc_ends_ps + adc_period() : NEVER;
}

// Conversions that the program could not observe are skipped instead of being scheduled.
static u32 adc_matters(void) { return ADC_STATUS >> 16 & 31 || (ADC_QUEUE & 1 && S.adc_waiting < 4) || !(ADC_STATUS & ADC_MANY); }
static u64 adc_next_ps(void) { return adc_matters() ? S.adc_ends_ps : NEVER; }

static void adc_catch_up(void) {
    u64 period = adc_period(), now = now_ps();
    if (!adc_matters() && S.adc_ends_ps < now) S.adc_ends_ps += (now - S.adc_ends_ps) / period * period;
    while (S.adc_ends_ps <= now) adc_event();
}

static u32 adc_has_enough(void) { return S.adc_waiting >= (ADC_QUEUE >> 24 & 15); }
static u32 adc_asks(void) { return ADC_QUEUE >> 3 & 1 && S.adc_waiting && adc_has_enough(); }
static u32 adc_raised(void) { return (ADC[6] & adc_has_enough()) | ADC[7]; }

static u32 adc_read(u32 offset) {
    u32 value;
    adc_catch_up();
    switch (offset) {
    case 0x00: return ADC_STATUS | (ADC_STATUS & 1 && S.adc_ends_ps == NEVER ? 1 << 8 : 0);
    case 0x08: return ADC_QUEUE | S.adc_waiting << 16 | (S.adc_waiting ? 0 : 1 << 8) | (S.adc_waiting == 4 ? 1 << 9 : 0);
    case 0x0c:
        if (!S.adc_waiting) {
            ADC_QUEUE |= QUEUE_UNDER;
            return 0;
        }
        value = S.adc_queue[0];
        S.adc_waiting--;
        for (u32 i = 0; i < S.adc_waiting; i++) S.adc_queue[i] = S.adc_queue[i + 1];
        S.attention = 1;
        return value;
    case 0x14: return adc_has_enough();
    case 0x20: return adc_raised();
    }
    return ADC[offset >> 2];
}

static void adc_write(u32 offset, u32 value, u32 cleared) {
    adc_catch_up();
    S.attention = 1;
    if (offset == 0x00) {
        u32 starts = value & (ADC_MANY | 4) && value & 1;
        ADC_STATUS = value & 0x1f700b;
        if (!starts && !(value & 1)) S.adc_ends_ps = NEVER;
        else if (starts && S.adc_ends_ps == NEVER) S.adc_ends_ps = now_ps() + ADC_FRACTION_PS(ADC_CYCLE_FRACTIONS);
    } else if (offset == 0x08) {
        ADC_QUEUE = (value & 0x0f00000f) | (ADC_QUEUE & ~cleared & (QUEUE_OVER | QUEUE_UNDER));
    } else if (offset >= 0x10) {
        ADC[offset >> 2] = value;
    }
}

// --- PWM: eight counters. Their pin outputs are not modelled, but they raise interrupts and pace the DMA. They count
// only time; counting pulses on their input pins is not supported.

#define PWM(n, which) S.plain[20][(n) * 5 + (which)]
#define PWM_RAISED S.plain[20][0xa4 >> 2]
#define PWM_ASKS S.plain[20][0xa8 >> 2]
#define PWM_FORCED S.plain[20][0xac >> 2]

static u64 pwm_tick(u32 n) { // in sixteenths of a picosecond
    u32 divide = PWM(n, 1) & 0xfff;
    return (u64)S.cycle_ps * (divide >= 16 ? divide : divide + 4096);
}

// The time from one wrap to the next; NEVER if the counter is stopped.
static u64 pwm_period(u32 n) {
    u32 control = PWM(n, 0);
    return control & 1 ? pwm_tick(n) * ((PWM(n, 4) & 0xffff) + 1) / 16 << (control >> 1 & 1) : NEVER;
}

// Accounts for the wraps since the last call.
static void pwm_settle(u32 n) {
    u64 period = pwm_period(n), passed = now_ps() - S.pwm_from_ps[n];
    if (period == NEVER || passed < period) return;
    PWM_RAISED |= 1u << n;
    S.pwm_from_ps[n] += passed / period * period;
}

static u32 pwm_count(u32 n) {
    u32 top = PWM(n, 4) & 0xffff, count;
    if (!(PWM(n, 0) & 1)) return PWM(n, 2) & 0xffff;
    pwm_settle(n);
    count = (u32)((now_ps() - S.pwm_from_ps[n]) * 16 / pwm_tick(n));
    return count > top ? 2 * top + 1 - count : count; // counts down again in phase-correct mode
}

// The time of the next wrap that matters: one whose interrupt is enabled but not yet raised.
static u64 pwm_next_ps(void) {
    u64 next = NEVER;
    for (u32 asks = PWM_ASKS & ~PWM_RAISED & 255; asks; asks &= asks - 1) {
        u32 n = (u32)__builtin_ctz(asks);
        u64 period = pwm_period(n);
        if (period != NEVER && S.pwm_from_ps[n] + period < next) next = S.pwm_from_ps[n] + period;
    }
    return next;
}

static void pwm_reset(void) {
    memset(S.plain[20], 0, sizeof S.plain[20]);
    for (u32 n = 0; n < 8; n++) PWM(n, 1) = 16, PWM(n, 4) = 0xffff;
}

static u32 pwm_raised(void) { return (PWM_RAISED & PWM_ASKS) | PWM_FORCED; }

static u32 pwm_read(u32 offset) {
    u32 on = 0;
    if (offset < 0xa0) return offset % 20 == 8 ? pwm_count(offset / 20) : S.plain[20][offset >> 2];
    for (u32 n = 0; n < 8; n++) {
        pwm_settle(n);
        on |= (PWM(n, 0) & 1) << n;
    }
    return offset == 0xa0 ? on : offset == 0xb0 ? pwm_raised() : S.plain[20][offset >> 2];
}

static void pwm_write(u32 offset, u32 value, u32 cleared) {
    S.attention = 1;
    if (offset == 0xa0) {
        for (u32 n = 0; n < 8; n++) pwm_write(n * 20, (PWM(n, 0) & ~1u) | (value >> n & 1), 0);
    } else if (offset == 0xa4) {
        for (u32 n = 0; n < 8; n++) pwm_settle(n);
        PWM_RAISED &= ~cleared;
    } else if (offset >= 0xa0) {
        S.plain[20][offset >> 2] = value;
    } else { // the counter continues from its current value
        u32 n = offset / 20, count = pwm_count(n);
        S.plain[20][offset >> 2] = offset % 20 == 0 ? value & 0x3f : value;
        if (offset % 20 == 8) count = value & 0xffff;
        PWM(n, 2) = count;
        S.pwm_from_ps[n] = now_ps() - count * pwm_tick(n) / 16;
        if (PWM(n, 0) & 1 && PWM(n, 0) >> 4 & 3) S.lacks |= LACKS_PULSES;
    }
}

// Advances the ADC, PWM and DMA, and computes the time of the next event in them or in the real-time clock.
static void devices_event(void) {
    adc_catch_up();
    for (u32 asks = PWM_ASKS & ~PWM_RAISED & 255; asks; asks &= asks - 1) pwm_settle((u32)__builtin_ctz(asks));
    if (S.dma_busy) dma_run();
    u64 next = S.dma_busy ? dma_next_ps() : NEVER, others[] = {adc_next_ps(), pwm_next_ps(), clock_next_ps()};
    for (u32 n = 0; n < 3; n++) if (others[n] < next) next = others[n];
    S.devices_next_ps = next;
}
