"""Lists the checks that a set of protocols brings, without a run."""

from brownout.checkers import _import_module_of, _sort_rows
from brownout.config.campaign.check_table import select_protocol_rows


def select_checks(protocols):
    """The checks for boards that have loaded these protocols, in the order in which verdict.json lists them."""
    return [_import_module_of(row).check for row in _sort_rows(select_protocol_rows(protocols, ()))]
