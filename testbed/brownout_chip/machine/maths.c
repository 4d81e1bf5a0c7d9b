// Sine, cosine, tangent, e^x, logarithm and atan2, for the boot ROM's floating point. Accurate to the last bits of a
// double; the real ROM's functions are slightly less accurate.
#include "state.h"

#define PI 0x1.921fb54442d18p1
#define HALF_PI 0x1.921fb544p0 // its first 33 bits, so that multiplying by an integer is exact
#define HALF_PI_REST 0x1.0b4611a626331p-34
#define LN2 0x1.62e42fefa39efp-1
#define LN2_HEAD 0x1.62e42feep-1
#define LN2_REST 0x1.a39ef35793c76p-33

typedef union { u64 bits; double value; } Double;

static double power_of_two(s32 n) {
    Double d = {.bits = (u64)(1023 + (n < -1000 ? -1000 : n > 1000 ? 1000 : n)) << 52};
    return d.value;
}

// Reduces x by quarter turns to within an eighth of a turn, then sums the Taylor series from its smallest term.
static void sine_cosine(double x, double *sine, double *cosine) {
    double quarters = __builtin_floor(x / (PI / 2) + 0.5), s = 1, c = 1, square;
    x = x - quarters * HALF_PI - quarters * HALF_PI_REST;
    square = x * x;
    for (s32 n = 18; n > 0; n -= 2) {
        s = 1 - s * square / (n * (n + 1));
        c = 1 - c * square / (n * (n - 1));
    }
    s *= x;
    u32 turned = (u32)(s64)quarters & 3;
    *sine = turned == 0 ? s : turned == 1 ? c : turned == 2 ? -s : -c;
    *cosine = turned == 0 ? c : turned == 1 ? -s : turned == 2 ? -c : s;
}

static double exponential(double x) {
    double twos, sum = 1;
    if (x != x) return x;
    if (x > 710) return __builtin_inf();
    if (x < -710) return 0;
    twos = __builtin_floor(x / LN2 + 0.5);
    x = x - twos * LN2_HEAD - twos * LN2_REST;
    for (s32 n = 14; n > 0; n--) sum = 1 + sum * x / n;
    return sum * power_of_two((s32)twos / 2) * power_of_two((s32)twos - (s32)twos / 2);
}

// For x = 2^n * m with m near 1, this is n ln 2 + 2 artanh((m - 1) / (m + 1)).
static double logarithm(double x) {
    Double d = {.value = x};
    s32 n = (s32)(d.bits >> 52 & 0x7ff) - 1023;
    double part, sum = 0;
    if (x == 0) return -__builtin_inf();
    if (x != x || x < 0) return __builtin_nan("");
    if (n == 1024) return x;
    d.bits = (d.bits & ~0ull >> 12) | 1023ull << 52;
    if (d.value > 1.5) d.value /= 2, n++;
    part = (d.value - 1) / (d.value + 1);
    for (s32 odd = 31; odd > 0; odd -= 2) sum = sum * part * part + 1.0 / odd;
    return n * LN2 + 2 * part * sum;
}

// The angle of the point (x, y), from -PI to PI. It is halved twice first, since the series needs a small angle.
static double angle(double y, double x) {
    double up = __builtin_fabs(y), along = __builtin_fabs(x), part, sum = 0, found = 0;
    if (x != x || y != y) return __builtin_nan("");
    if (up != 0) {
        part = up == along ? 1 : up < along ? up / along : along / up;
        for (u32 n = 0; n < 2; n++) part /= 1 + __builtin_sqrt(1 + part * part);
        for (s32 odd = 27; odd > 0; odd -= 2) sum = 1.0 / odd - sum * part * part;
        found = up > along ? PI / 2 - 4 * part * sum : 4 * part * sum;
    }
    if (x < 0) found = PI - found;
    return y < 0 ? -found : found;
}

// Computes function n of the ROM's tables; returns 0 if it is not one of these. `second`: the cosine, for sincos.
static u32 curve(u32 n, double a, double b, double *first, double *second) {
    double sine, cosine;
    if (n >= 15 && n <= 18) {
        sine_cosine(a, &sine, &cosine);
        *first = n == 15 ? cosine : n == 17 ? sine / cosine : sine;
        *second = cosine;
    } else if (n == 19) {
        *first = exponential(a);
    } else if (n == 20) {
        *first = logarithm(a);
    } else if (n == 22) {
        *first = angle(a, b);
    } else {
        return 0;
    }
    return 1;
}
