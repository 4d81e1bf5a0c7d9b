"""Timers, interrupts, the scheduler and the watchdog."""

import gc
import sys
import time

import machine
import micropython
from machine import Timer

TIMER_ID = -1 if sys.platform == "rp2" else 0


def start_timer(calls, **options):
    timer = Timer(TIMER_ID)
    timer.init(period=20, callback=lambda _timer: calls.append(1), **options)
    return timer


def wait_for_calls(calls, count):
    for _ in range(500):
        if len(calls) >= count:
            return True
        time.sleep_ms(10)
    return False


def fires_again(calls):
    time.sleep_ms(50)
    calls.clear()
    for _ in range(100):
        if not calls:
            time.sleep_ms(10)
    return bool(calls)


@probe
def virtual_timer():
    return Timer(-1)


@probe
def timer_without_a_number():
    return Timer()


@probe
def numbered_timers():
    return [outcome(Timer, number) for number in (0, 3, 4)]


@probe
def periodic_timer():
    calls = []
    timer = start_timer(calls)
    has_fired = wait_for_calls(calls, 3)
    timer.deinit()
    return [has_fired, fires_again(calls)]


@probe
def one_shot_timer():
    calls = []
    timer = start_timer(calls, mode=Timer.ONE_SHOT)
    answers = [wait_for_calls(calls, 1), fires_again(calls)]
    timer.deinit()
    return answers


@probe
def second_timer_of_the_same_number():
    calls = []
    timers = [start_timer(calls), start_timer([])]
    answer = fires_again(calls)
    for timer in timers:
        timer.deinit()
    return answer


@probe
def timer_after_an_error_in_its_callback():
    calls, timer = [], Timer(TIMER_ID)
    timer.init(period=100, callback=lambda _timer: calls.append(1) or 1 // 0)
    answer = wait_for_calls(calls, 2)
    timer.deinit()
    return answer


@probe
def callback_gets_its_timer():
    calls, timer = [], Timer(TIMER_ID)
    timer.init(period=20, callback=calls.append)
    wait_for_calls(calls, 1)
    timer.deinit()
    return calls[0] is timer


@probe
def stopping_a_timer_twice():
    timer = start_timer([])
    return [timer.deinit(), timer.deinit()]


@probe
def timer_while_interrupts_are_off():
    calls = []
    timer = start_timer(calls)
    state = machine.disable_irq()
    count, started_us = len(calls), time.ticks_us()
    while time.ticks_diff(time.ticks_us(), started_us) < 100000:
        pass
    has_fired = len(calls) > count + 1  # one call may have been on its way
    machine.enable_irq(state)
    answers = [has_fired, fires_again(calls)]
    timer.deinit()
    return answers


@probe
def depth_of_the_scheduler():
    results = []

    def fill_queue(_argument):
        results.extend([outcome(micropython.schedule, id, 0) for _ in range(12)])

    micropython.schedule(fill_queue, None)
    wait_for_calls(results, 12)
    time.sleep_ms(50)
    return [results.count(None), results[-1]]


@probe
def timer_that_nobody_holds():
    calls = []
    Timer(TIMER_ID).init(period=500, callback=calls.append)
    for _ in range(3):
        json.dumps([[[[0]]]])  # this wipes out what the stack remembers of the timer
        gc.collect()
    return wait_for_calls(calls, 1)


@probe
def second_watchdog():
    return machine.WDT(1)


@probe
def watchdog_of_a_float():
    return machine.WDT(timeout=8000.0)


@probe
def long_watchdog():
    return machine.WDT(timeout=8389)


@probe
def usual_watchdog():
    return machine.WDT(timeout=8388).feed()


@probe
def stopping_the_watchdog():
    return hasattr(machine.WDT(timeout=8388), "deinit")
