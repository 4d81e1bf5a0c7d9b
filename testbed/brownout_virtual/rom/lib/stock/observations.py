"""Reports the pins and expressions that a campaign observes. Only the boards of such a campaign load it.

Each report has all values, and goes to the console, so that it keeps its place among the program's own lines. See
history/consoles/notices.py for its form. A pin is reported at each change. An expression is evaluated before each such
report and each `print`, and besides whenever a simulated board lets time pass, or every 50 ms in real time.
"""

import builtins
import sys

import stock

from . import settings, stepped

PERIOD_MS = 50
PIECE_LENGTH = 900  # characters; the host limits the length of a line
SCALAR_TYPES = (type(None), bool, int, float, str, bytes)


def _copy_plain_value(value):
    """Its `repr` is a literal. Raises TypeError for an object that has none."""
    if type(value) in SCALAR_TYPES:
        return value
    if isinstance(value, dict):
        return {_copy_plain_value(key): _copy_plain_value(value[key]) for key in value}
    if isinstance(value, bytearray):
        return bytes(value)
    for kind in (list, tuple, set, frozenset):
        if isinstance(value, kind):
            return kind([_copy_plain_value(item) for item in value])
    raise TypeError(type(value).__name__)


def _copy_as_state(value):
    """As watch.py reports `state`."""
    values = value if isinstance(value, dict) else {"value": value}
    return {str(key): str(values[key]) for key in values}


def _to_number(pin_id):
    digits = pin_id.lstrip("GPIO") if isinstance(pin_id, str) else ""
    return int(digits) if digits.isdigit() else pin_id


class Reporter:
    """names: the globals of main.py."""

    def __init__(self, names, observed):
        self._names = names
        self._levels = dict.fromkeys(observed["pins"])  # None while the program does not drive the pin
        board = repr(settings["name"])
        self._expressions = [
            (name, compile(text.replace("'{board}'", board), "observe", "eval"), used_names)
            for name, text, used_names in observed["expressions"]
        ]
        self._last_text = ""
        self._is_reporting = False  # an expression may itself print, or read a pin

    def set_level(self, pin_id, level):
        number = _to_number(pin_id)
        if self._levels.get(number, level) != level:
            self.report()  # what the expressions have become came first
            self._levels[number] = level
            self.report()

    def report(self, _timer=None):
        """Takes no simulated time."""
        if self._is_reporting:
            return
        was_held = stepped and stepped.turns.hold()
        self._is_reporting = True
        try:
            text = repr((self._levels, {entry[0]: self._evaluate(*entry) for entry in self._expressions}))
            if text != self._last_text:
                self._last_text = text
                self._write(text)
        finally:
            self._is_reporting = False
            if stepped:
                stepped.turns.release(was_held)

    def _write(self, text):
        for start in range(0, len(text), PIECE_LENGTH):
            mark = "." if start + PIECE_LENGTH >= len(text) else "+"
            sys.stdout.write("brownout: observed %s%s\n" % (text[start : start + PIECE_LENGTH], mark))

    def _evaluate(self, name, code, used_names):
        scope = {used: sys.modules[used] for used in used_names if used in sys.modules}
        scope.update({used: self._names[used] for used in used_names if used in self._names})
        try:
            value = eval(code, scope)
        except Exception as error:  # as is usual until the program has set itself up
            return "error", "%s: %s" % (type(error).__name__, error)
        try:
            return "value", _copy_plain_value(value) if name else _copy_as_state(value)
        except (TypeError, RuntimeError) as error:
            return "not plain", str(error)

    def watch_expressions(self):
        if not self._expressions:
            return
        plain_print = builtins.print

        def report_and_print(*values, **options):
            self.report()
            plain_print(*values, **options)

        builtins.print = report_and_print
        if stepped:
            end_turn = stepped.turns.end_turn

            def report_and_end_turn(until_us):
                self.report()
                end_turn(until_us)

            stepped.turns.end_turn = report_and_end_turn
        else:
            from . import timers

            timers.Timer(is_hidden=True, period=PERIOD_MS, callback=self.report)

    def watch_pins(self):
        import machine

        pin_class, pwm_class = machine.Pin, machine.PWM
        init_pin, access_pin = pin_class.init, pin_class.value
        init_pwm, access_pwm = pwm_class.__init__, pwm_class._access
        outputs = set()

        def note_pin(pin):
            self.set_level(pin._id, machine.read_level(pin._id) if pin._id in outputs else None)

        def init(pin, mode=-1, *arguments, **options):
            is_output = pin._id in outputs if mode == -1 else mode in (pin.OUT, pin.OPEN_DRAIN)
            outputs.discard(pin._id)  # so that only the outcome is reported
            init_pin(pin, mode, *arguments, **options)
            if is_output:
                outputs.add(pin._id)
            if is_output or mode != -1:
                note_pin(pin)

        def value(pin, level=None):
            result = access_pin(pin, level)
            if level is not None and pin._id in outputs:
                note_pin(pin)
            return result

        def note_pwm(pwm):
            self.set_level(pwm._number, int(machine.duties[pwm._number] > 0))

        def create_pwm(pwm, *arguments, **options):
            init_pwm(pwm, *arguments, **options)
            note_pwm(pwm)

        def access(pwm, name, new_value):
            result = access_pwm(pwm, name, new_value)
            if new_value is not None:
                note_pwm(pwm)
            return result

        pin_class.init = init
        pin_class.value = pin_class.__call__ = value
        pwm_class.__init__, pwm_class._access = create_pwm, access
        pwm_class.deinit = lambda pwm: self.set_level(pwm._number, None)


def install(observed):
    """Call it before `stock.run`. The stand-ins that it needs are there only once the program is about to start."""
    run_program = stock._run_program

    def watch_and_run(names):
        was_held = stepped and stepped.turns.hold()
        reporter = Reporter(names, observed)
        reporter.watch_expressions()
        if observed["pins"]:
            reporter.watch_pins()
        if stepped:
            stepped.turns.release(was_held)
        try:
            run_program(names)
        finally:
            reporter.report()

    stock._run_program = watch_and_run
