"""Compares run folders as `brownout compare` does, and returns the document."""

from brownout.contracts import quiet
from brownout.measuring.comparing.compare import compare_groups
from brownout.measuring.comparing.groups import group_run_folders


def compare_runs(runs, group_by):
    return compare_groups(group_run_folders(dict.fromkeys(runs, ()), group_by, quiet))
