"""The time of a simulated board, and its turns with the lab. simulated/board.py describes the messages.

Time passes when the program waits, and by a fixed amount at each branch of its code, so that even `while True: pass`
lets timers and other boards run. Branches can be counted because the interpreter runs one scheduled callback at each.
That callback takes the host far longer than the branch, so what programs call in a tight loop has few branches here.
Until a turn is nearly over, a function in C also takes the callback's place at three branches of four: a stride.
"""

import os
import select
import sys
from array import array

import flash_guard
import micropython
from micropython import const, stack_use

FOREVER = const(1 << 60)
_BRANCH_US = const(10)  # about what an ESP32 needs from one branch to the next
_STRIDE_US = const(4 * _BRANCH_US)  # the interpreter's queue holds four callbacks
_TURN_US = const(5000)  # the longest time that a board computes before the others get their turn
_SPINNING_TURNS = const(400)
_REST_US = const(260)  # what a call of `rest` in lib/stock takes a virtual board on average
_CALLBACK_US = const(50)
_MAX_CALLBACKS = const(8)  # as in the scheduler of an ESP32 or a Pico
_SPARE_STACK_BYTES = const(8000)  # enough for `_count_branches` to end a turn
_LAST_CALL_BYTES = const(500)  # about what one call of a function takes
_SHOW_STACKS = const(-1)  # in place of the horizon
# The places of the numbers that end each message.
_TAKEN_BYTES, _IS_DEAF, _FLASH_COUNT = const(4), const(5), const(6)
_REQUESTS_BEFORE_FLASH, _CONSOLE_BEFORE_FLASH = const(7), const(8)
_WAIT, HALT, READ, PEEK, READ_LINE = range(5)

_to_lab, _from_lab, requests, now_us, SEED, KEEPS_TASKS, KEEPS_ERRORS_FROM_US = map(int, os.getenv("STEPPED").split())
_to_lab, _from_lab, requests, _console = open(_to_lab, "wb"), open(_from_lab, "rb"), open(requests, "wb"), open(1, "wb")
_message, _answer = array("q", (0,) * 9), array("q", (0,) * 8)
_fetched = memoryview(bytearray(4096))  # allocated once, so that a MemoryError leaves nothing in the pipe
# The data that has come with the turn, and lies in `_fetched`: its descriptor, its size, and how much has been read.
_ahead_descriptor = -1
_ahead_bytes = _taken_bytes = 0
_schedule = micropython.schedule
_do_nothing = _at_other_branches = id
_turn_us = now_us  # when this turn began
_thread_turn_us = now_us  # when the running thread got its share of it
_turn_end_us = now_us + _TURN_US
_strides_until_us = 0  # before this time, branches are counted four at a time
_horizon_us = 0  # before this time, nothing happens outside the board
readable = writable = failed = 0  # with a bit for each file descriptor
descriptors = select.poll()  # those of the sockets; it reports the ones that have been closed
wifi_gone_ms = 0  # when the access point last went
has_interrupt = False  # data that arrives can interrupt the program, so it has to end any sleep
_callbacks = []
_spun_turns = 0  # in a row, without a wait or a rest
_is_held, _is_counting, _is_in_callback = True, False, False
switch_thread = None  # lets the program's other threads run, once it has some; see threads.py
check_timers = None  # schedules the callbacks that are due, and returns the millisecond of the next, or None
unwind = on_thread_end = None  # set once the lab has asked where the program is; see lib/stock/unwinding.py


class _Escape:
    """The interpreter prints and drops what a scheduled callback raises, but not what is raised while it prints."""

    def __init__(self, error):
        self._error = error

    def __str__(self):
        raise self._error


def _measure_stack_limit():
    try:
        return _measure_stack_limit()
    except RuntimeError:
        return stack_use()


_stack_limit_bytes = _measure_stack_limit()
_deep_stack_bytes = _stack_limit_bytes - _SPARE_STACK_BYTES
_last_deep_bytes = 0
_shallow_stack_bytes = _stack_limit_bytes // 2  # from here, no stride can reach the limit


def _count_branches(duration_us):
    global now_us, _is_counting, _last_deep_bytes
    if _is_held:
        _is_counting = False
        return
    now_us += duration_us
    used_bytes = stack_use()
    is_striding = now_us < _strides_until_us and used_bytes < _shallow_stack_bytes
    at_other_branches = _at_other_branches
    # A callback that overflows the stack leaves the interpreter's scheduler locked for good. So no turn ends near the
    # limit, and the last branches of a runaway recursion are left to the function in C. If each call has several
    # branches, that is not enough, and counting stops until `release` takes it up again.
    if used_bytes > _deep_stack_bytes:
        left_bytes, is_same_call = _stack_limit_bytes - used_bytes, used_bytes == _last_deep_bytes
        is_striding, _last_deep_bytes = left_bytes < _LAST_CALL_BYTES, used_bytes
        at_other_branches = _do_nothing
        if is_same_call and left_bytes < 4 * _LAST_CALL_BYTES:
            _is_counting = False
            return
    if is_striding:
        enqueue = _schedule  # looking up a global takes longer than these calls
        enqueue(at_other_branches, None)
        enqueue(at_other_branches, None)
        enqueue(at_other_branches, None)
        enqueue(_count_branches, _STRIDE_US)
        return
    _schedule(_count_branches, _BRANCH_US)
    if now_us >= _turn_end_us and not flash_guard.is_busy and used_bytes <= _deep_stack_bytes:
        try:
            pause()
        except BaseException as error:
            raise Exception(_Escape(error)) if unwind else error  # noqa: B904 - MicroPython has no chains


def call_at_each_branch(function):
    """Takes no simulated time. The usual run does without, since it would take the host's."""
    global _count_branches, _at_other_branches
    count_branches = _count_branches

    def _at_other_branches(_nothing):
        function()

    def _count_branches(duration_us):
        function()
        count_branches(duration_us)


def hold():
    """Stops the clock while the simulator's own code runs. Returns the argument for `release`."""
    global _is_held
    was_held, _is_held = _is_held, True
    return was_held


def release(was_held):
    global _is_held, _is_counting
    _is_held = was_held
    if not (was_held or _is_counting):
        _is_counting = True
        _schedule(_count_branches, _BRANCH_US)


def spend(duration_us):
    """Adds to the time that this turn has taken."""
    global now_us
    if not _is_held:
        now_us += duration_us


def compute(duration_us):
    """Like `spend`, but also ends a turn that is over. No branch is counted in a callback that has interrupted one."""
    global now_us
    now_us += (duration_us + _BRANCH_US) * (not _is_held)
    if now_us >= _turn_end_us and not _is_held:
        pause()


def rest(duration_us=_REST_US):
    """Like `compute`, for a short time in which a virtual board would leave the host's processor alone."""
    global now_us, _spun_turns
    _spun_turns = 0
    now_us += (duration_us + _BRANCH_US) * (not _is_held)
    if now_us >= _turn_end_us and not _is_held:
        pause()


def schedule(function, argument):
    """Stands for micropython.schedule. The callback runs at the next wait, or when branches are next counted."""
    global _turn_end_us, _strides_until_us
    if len(_callbacks) >= _MAX_CALLBACKS:
        raise RuntimeError("schedule queue full")
    _strides_until_us = 0
    for _ in range(4):  # These branches end a stride that is under way.
        pass
    _callbacks.append((function, argument))
    _turn_end_us = _strides_until_us = 0


def pause():
    """Ends this turn, and goes on as soon as the lab has caught up."""
    global _spun_turns
    if now_us < _turn_end_us:  # it has already ended, at the caller's last branch
        return
    _spun_turns += 1
    if _spun_turns == _SPINNING_TURNS:
        requests.write("spins\n")
    wait(now_us)


def wait(until_us, is_ready=None):
    """Lets time pass, and runs callbacks meanwhile. Returns what `is_ready` gives as soon as that is true, or None."""
    global _spun_turns
    was_held, has_waited = hold(), False
    is_spinning = until_us <= now_us
    if not is_spinning:
        _spun_turns = 0
    try:
        while True:
            due_ms = check_timers and check_timers()
            if _callbacks and not (_is_in_callback or was_held):
                _run_callbacks()
                due_ms = check_timers and check_timers()
            if is_ready and (result := is_ready()):
                return result
            if has_waited and now_us >= until_us:
                return None
            if _callbacks and not (_is_in_callback or was_held):
                due_ms = 0
            wake_us = max(now_us, until_us if due_ms is None else min(until_us, 1000 * due_ms))
            if switch_thread:
                switch_thread(wake_us, bool(is_ready or check_timers), is_ready)
            else:
                _message[_IS_DEAF] = not (is_ready or has_interrupt)
                end_turn(wake_us)
                _message[_IS_DEAF] = False
            if unwind:
                unwind(is_spinning)
            has_waited = True
    finally:
        release(was_held)


def _run_callbacks():
    global _is_in_callback, _turn_end_us
    _is_in_callback, _turn_end_us = True, _thread_turn_us + _TURN_US
    for _ in range(len(_callbacks)):
        function, argument = _callbacks.pop(0)
        release(False)
        spend(_CALLBACK_US)
        try:
            function(argument)
        except BaseException as error:  # as on a board, the program goes on
            sys.print_exception(error)
        hold()
    _is_in_callback = False


def note_flash_operation():
    """Tells the lab of it, and where the turn's first lies among requests and output. It allocates nothing."""
    if not _message[_FLASH_COUNT]:
        _message[_REQUESTS_BEFORE_FLASH] = requests.tell()
        _message[_CONSOLE_BEFORE_FLASH] = _console.tell()
    _message[_FLASH_COUNT] += 1


def report_closed_sockets():
    """The garbage collector closes sockets too, so this asks the kernel."""
    for descriptor, _events in descriptors.ipoll(0):
        descriptors.unregister(descriptor)
        requests.write("close %d\n" % descriptor)


def end_turn(until_us):
    global now_us, _turn_us, _horizon_us, readable, writable, failed, unwind
    global wifi_gone_ms, _ahead_descriptor, _ahead_bytes
    report_closed_sockets()
    # The lab empties both files after each turn. If there is nothing in them, it need not know of a short wait.
    if until_us < _horizon_us and not requests.tell() and not _console.tell() and not _message[_FLASH_COUNT]:
        now_us = until_us
    else:
        ask_lab(_WAIT, now_us, until_us)
        now_us, _horizon_us, readable, writable, failed, wifi_gone_ms, _ahead_descriptor, _ahead_bytes = _answer
        _from_lab.readinto(_fetched, _ahead_bytes)
        if _horizon_us == _SHOW_STACKS:
            unwind = __import__("stock.unwinding").unwinding.begin
    _turn_us = now_us
    begin_thread_turn()


def begin_thread_turn():
    """Each thread may compute for a whole turn, however much of the board's turn the others have used."""
    global _thread_turn_us, _turn_end_us, _strides_until_us
    _thread_turn_us, _turn_end_us = now_us, now_us + _TURN_US
    # The last branches of a turn are counted singly, so that a timer can still interrupt the program at any of them.
    _strides_until_us = _turn_end_us - _STRIDE_US


def ask_lab(kind, first, second):
    """The lab keeps the data that has come with the turn until this tells it how much the program has read."""
    global _ahead_descriptor, _taken_bytes
    _message[_TAKEN_BYTES] = _taken_bytes
    _ahead_descriptor, _taken_bytes = -1, 0
    _message[0], _message[1] = kind, _turn_us
    _message[2], _message[3] = first, second
    _to_lab.write(_message)
    _from_lab.readinto(_answer)
    _message[_FLASH_COUNT] *= kind >= READ  # a read does not end the turn


def take_ahead(descriptor, size):
    """Returns so many of the bytes that have come with the turn; None unless they are all there."""
    global readable, _taken_bytes
    # No branch lies between this test and the taking, since the turn could end there.
    start = _taken_bytes
    size *= (descriptor == _ahead_descriptor) & (start + size <= _ahead_bytes) & (size > 0)
    data = bytes(_fetched[start : start + size])
    _taken_bytes = start + size
    readable &= ~(((size > 0) & (_taken_bytes == _ahead_bytes)) << descriptor)
    return data or None


def fetch(kind, descriptor, size):
    """Returns up to `size` bytes that have arrived at a readable descriptor. It takes no time."""
    global readable
    was_held = hold()
    try:
        if descriptor == _ahead_descriptor and kind == READ:
            return take_ahead(descriptor, min(size, _ahead_bytes - _taken_bytes)) or b""
        ask_lab(kind, descriptor, min(size, len(_fetched)))
        _from_lab.readinto(_fetched, _answer[0])
        if not _answer[1]:
            readable &= ~(1 << descriptor)
        return bytes(_fetched[: _answer[0]])
    finally:
        release(was_held)


def request_and_halt(request):
    """Stands for the boot ROM's function. It allocates nothing, since a cut may come inside the garbage collector."""
    hold()
    requests.write(request)
    while True:
        ask_lab(HALT, 0, 0)
