"""For campaigns that drive pins or name a state by an expression: a hidden timer looks after both.

Its callback runs in the main thread, so an expression never sees an object that is being changed by another.
"""

import json
import sys

import machine

from . import host_files, settings, timers

PERIOD_MS = 50
LOOKS_PER_SIGN = 10  # of a program that runs
has_program_ended = False


class Watch:
    """names: the globals of main.py."""

    def __init__(self, names):
        self._names, self._last_reports = names, {}
        self._shows_running, self._look_count = settings["name"] in settings["watched"]["quiet_boards"], 0
        expressions = settings["watched"]["expressions"]
        name = repr(settings["name"])
        self._expressions = [
            (sign, compile(text.replace("'{board}'", name), sign, "eval"), used) for sign, text, used in expressions
        ]
        # The supervisor appends a line for each change of a pin. Those from before this boot raise no interrupt.
        self._pin_changes = host_files.open(settings["pins_file"], "r")
        while line := self._pin_changes.readline():
            machine.drive_pin(*json.loads(line))
        timers.Timer(is_hidden=True, period=PERIOD_MS, callback=self._look)

    def note_end_of_program(self):
        global has_program_ended
        has_program_ended = True
        self._report_changes()

    def _look(self, _timer):
        self._look_count += 1
        if self._shows_running and not has_program_ended and self._look_count % LOOKS_PER_SIGN == 0:
            sys.stdout.write("\nbrownout: the program runs\n")  # see RUNNING_SIGN in config/rig/health_checks.py
        self._report_changes()
        # One change at a time, so that a program on a busy machine still sees a short press.
        if line := self._pin_changes.readline():
            machine.drive_pin(*json.loads(line))

    def _report_changes(self):
        for sign, code, used_names in self._expressions:
            report = self._evaluate(code, used_names)
            if report != self._last_reports.get(sign):
                self._last_reports[sign] = report
                # The program may be in the middle of a line. See history/consoles/notices.py.
                sys.stdout.write("\nbrownout: %s is %s\n" % (sign, json.dumps(report)))

    def _evaluate(self, code, used_names):
        scope = {name: sys.modules[name] for name in used_names if name in sys.modules}
        scope.update({name: self._names[name] for name in used_names if name in self._names})
        try:
            value = eval(code, scope)
            values = value if isinstance(value, dict) else {"value": value}
            return {"values": {str(key): str(values[key]) for key in values}, "is_true": bool(value)}
        except Exception as error:  # as is usual until the program has set itself up
            return {"error": "%s: %s" % (type(error).__name__, error)}
