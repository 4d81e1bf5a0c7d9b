// Runs the cores. Two cores take turns of TURN_PS, and each sees its own time advance, so that neither can wait for the
// other forever. While core 1 is off, core 0 runs until the next event.
#include "state.h"

#define TURN_PS (2 * US)

static void swap_cores(void) { // word by word, since calling memcpy is slower
    u64 *one = (u64 *)&S.core, *other = (u64 *)&S.other;
    for (u32 i = 0; i < sizeof S.core / 8; i++) {
        u64 word = one[i];
        one[i] = other[i];
        other[i] = word;
    }
}

// Whether the core is asleep and only a future event can wake it.
static u32 core_rests(void) { return S.sleeping && !(S.waits_for_event && S.event) && !exception_due(1); }

static u32 both_rest(void) {
    u32 rest = core_rests();
    if (!rest || !S.core1_on) return rest;
    swap_cores();
    rest = core_rests();
    swap_cores();
    return rest;
}

// Runs one core until `until`, or until something needs attention.
static void core_run(u64 until) {
    u32 due = exception_due(0);
    if (S.sleeping) {
        if (!due && !(S.waits_for_event ? S.event : exception_due(1))) {
            if (!S.which) S.slept_ps += until - S.now_ps;
            S.now_ps = until;
            return;
        }
        if (S.waits_for_event) S.event = 0;
        S.sleeping = 0;
    }
    u64 cycles = (until - S.now_ps + S.cycle_ps - 1) / S.cycle_ps;
    S.left = cycles > 1000000 ? 1000000 : (s32)cycles;
    S.end_ps = S.now_ps + (u64)S.left * S.cycle_ps;
    if (due) exception_enter(due);
    if (S.halted) return;
    execute();
    S.now_ps = now_ps();
}

// Runs both cores, one after the other, up to the same time. A request to the other core is answered in the next turn.
// Returns whether something needs attention.
static u32 cores_take_turn(u64 event) {
    u64 from = S.now_ps, until = (from / TURN_PS + 1) * TURN_PS, next = event < until ? event : until, stops = next;
    u32 noticed = 0;
    for (u32 n = 0; n < 2; n++) {
        S.now_ps = S.own_ps > from ? S.own_ps : from;
        while (S.now_ps < next && !S.halted && !S.stalled && (!S.which || S.core1_on)) {
            S.left = 0;
            S.end_ps = S.now_ps;
            S.attention = 0;
            core_run(next);
            if (S.attention) lines_update(), noticed = 1;
        }
        S.own_ps = S.now_ps;
        if ((S.halted || S.stalled) && S.now_ps < stops) stops = S.now_ps;
        swap_cores();
    }
    S.now_ps = stops > from ? stops : from;
    return noticed;
}

static void cores_take_turns(u64 until) {
    u64 event = next_event(NEVER);
    while (!cores_take_turn(event) && S.now_ps < event && S.now_ps < until) {}
}
