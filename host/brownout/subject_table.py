"""Finds the *subject* of a campaign by name: the kind of system that is under test. Each has a folder in subjects/.

    plan.subject.has_clients                            a fact, which any layer may ask for
    RunPart.of(plan.subject).create_testbed(rig, setup)  something that the subject does for one layer

Each layer declares what it asks of a subject as a *part*, with defaults for boards that serve Brownout's clients.
Nobody asks which subject it has. A subject's files are imported only when they are needed, so commands start quickly.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import is_dataclass
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import ClassVar, Self

# The table of a campaign that selects a subject -> the subject's folder. The first that a campaign has counts.
FOLDER_BY_TABLE = {"under_test": "own_firmware", "program": "programs", "server": "servers"}
DEFAULT_FOLDER = "protocols"


class SubjectPart:
    """What one layer asks of a subject. settings: the subject's table, as a record or as JSON; None if it has none."""

    file: ClassVar[str] = "subject"  # the module in a subject's folder whose class `SUBJECT` implements the part

    def __init__(self, settings: object = None) -> None:
        self.settings = settings

    @classmethod
    def of(cls, subject: Subject) -> Self:
        """This part of the subject."""
        folder = type(subject).__module__.split(".")[-2]
        return subject if isinstance(subject, cls) else cls.find_class(folder)(subject.settings)

    @classmethod
    def find_class(cls, folder: str) -> type[Self]:
        """The class that implements this part in a subject's folder. If there is none, the defaults hold."""
        subject_class = _import_subject_class(folder, cls.file)
        return subject_class if subject_class is not None and issubclass(subject_class, cls) else cls


class Subject(SubjectPart):
    """What the record of a run holds, and what can be done with it afterwards."""

    has_clients = True  # clients send requests, so that progress is due, and they examine each board at the end
    reports_state = False  # its boards report their boots and what they hold, in the events of Brownout's schema
    may_serve_reads_alone = False  # a `get` may succeed while no write can, so downtime is that of the writes
    is_seen_from_outside = False  # its crashes and other events are known only by what the host receives, and when
    has_transcript = False  # the lines that each board read and wrote are recorded, for `replay --lines`
    counts_messages_of_load = False  # messages per operation are a figure, so those of the examination are kept apart
    runs_in_this_process = False  # the simulator calls its code, which is therefore deterministic and can be measured
    stores_by_itself = False  # no journal of Brownout's puts its writes before its messages, so a restart may lose them
    firmware_name = ""  # what lists and comparisons of runs call its boards' software, if that is not Brownout's
    why_judged_at_end = ""  # if set, no violation is found during a run, and --stop-at-violation says so
    why_not_simulated = ""  # if set, `shrink` refuses its runs with this reason, and reports do not suggest it
    why_not_replayed = ""  # if set, `replay` refuses its runs with this reason


@cache
def _import_subject_class(folder: str, file: str) -> type[SubjectPart] | None:
    module_name = f"{__package__}.subjects.{folder}.{file}"
    return import_module(module_name).SUBJECT if find_spec(module_name) else None


def list_subject_folders() -> list[str]:
    return [DEFAULT_FOLDER, *FOLDER_BY_TABLE.values()]


def find_subject(tables: Mapping[str, object]) -> Subject:
    """tables: the contents of plan.json, or the fields of a campaign or a plan."""
    for table, folder in FOLDER_BY_TABLE.items():
        if (settings := tables.get(table)) and (isinstance(settings, Mapping) or is_dataclass(settings)):
            return Subject.find_class(folder)(settings)
    return Subject.find_class(DEFAULT_FOLDER)()
