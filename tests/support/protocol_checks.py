"""Lists the checks that a set of protocols brings, without a run."""

from brownout.checkers import _import_module_of, _sort_rows
from brownout.config.campaign import check_table


def select_checks(protocols):
    """The checks for boards that have loaded these protocols, in the order in which verdict.json lists them."""
    facts = check_table.RunFacts({}, {}, check_table._find_subjects(protocols, ()))
    rows = (*check_table.LEADING_ROWS, *check_table._list_protocol_rows(), *check_table.TRAILING_ROWS)
    return [_import_module_of(row).check for row in _sort_rows([row for row in rows if row.applies(facts)])]
