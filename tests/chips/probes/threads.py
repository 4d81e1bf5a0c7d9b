"""Threads, tasks and the depth of the stack."""

import _thread
import asyncio
import sys
import time


def run_in_thread(function, *arguments):
    results = []
    _thread.start_new_thread(lambda: results.append(outcome(function, *arguments)), ())
    while not results:
        time.sleep_ms(10)
    time.sleep_ms(200)  # the thread has to end, too
    return results[0]


def retry(count):
    try:
        raise OSError("no network")
    except OSError:
        time.sleep_ms(1)
        return retry(count - 1) if count else "done"


async def retry_in_task(count):
    await asyncio.sleep_ms(1)
    return await retry_in_task(count - 1) if count else "done"


def nest(count):
    return nest(count - 1) if count else "done"


@probe
def few_retries_by_recursion():
    return retry(20)


@probe
def some_retries_by_recursion():
    return retry(38)


@probe
def many_retries_by_recursion():
    return retry(70)


@probe
def few_retries_in_a_task():
    return asyncio.run(retry_in_task(15))


@probe
def many_retries_in_a_task():
    return asyncio.run(retry_in_task(90))


@probe
def recursion_without_a_pause():
    return nest(70)


@probe
def few_retries_in_a_thread():
    return run_in_thread(retry, 3)


@probe
def many_retries_in_a_thread():
    return run_in_thread(retry, 25)


@probe
def retries_in_a_thread_with_a_larger_stack():
    _thread.stack_size(16384)
    return [run_in_thread(retry, 25), _thread.stack_size(0)]


@probe
def thread_has_its_own_identity():
    return run_in_thread(_thread.get_ident) != _thread.get_ident()


@probe
def thread_after_one_that_failed():
    _thread.start_new_thread(lambda: 1 // 0, ())
    time.sleep_ms(500)
    return run_in_thread(str, "runs")


@probe
def exit_ends_only_its_thread():
    _thread.start_new_thread(sys.exit, ())
    time.sleep_ms(500)
    return "runs"


@probe
def taken_lock():
    lock = _thread.allocate_lock()
    return [lock.acquire(), lock.acquire(0), lock.locked()]


@probe
def releasing_a_free_lock():
    return _thread.allocate_lock().release()


@probe
def lock_released_by_another_thread():
    lock = _thread.allocate_lock()
    lock.acquire()
    return [run_in_thread(lock.release), lock.locked()]


@probe
def thread_wakes_a_task():
    flag, started_ms = asyncio.ThreadSafeFlag(), time.ticks_ms()
    _thread.start_new_thread(lambda: time.sleep_ms(100) or flag.set(), ())
    asyncio.run(asyncio.wait_for(flag.wait(), 20))
    time.sleep_ms(200)
    return time.ticks_diff(time.ticks_ms(), started_ms) < 10000


@probe
def task_that_times_out():
    return asyncio.run(asyncio.wait_for_ms(asyncio.Event().wait(), 20))


@probe
def task_after_another_has_failed():
    async def fail():
        raise OSError(5)

    async def go_on():
        task = asyncio.create_task(fail())
        await asyncio.sleep_ms(50)
        return task.done()

    return asyncio.run(go_on())


@probe
def second_thread():
    return [outcome(_thread.start_new_thread, time.sleep, (600,)) and None, outcome(run_in_thread, str, "runs")]


@probe
def threads_without_end():
    for _ in range(40):
        _thread.start_new_thread(time.sleep, (600,))
