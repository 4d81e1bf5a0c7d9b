"""Finds transactions that saw some writes of another one and missed others (Bailis et al., RAMP, SIGMOD 2014)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ..linearizability.edn import format_edn
from .anomalies import FRACTURED_READ
from .findings import AnomalyFinding
from .recorded import LIST_APPEND, READ, Transaction


def find_fractured_reads(transactions: Sequence[Transaction], model: str) -> Iterator[AnomalyFinding]:
    """A register's value counts as older than a write only if it is the initial one, or reads show that order."""
    writes = [
        {key: value for function, key, value in transaction.steps if function is not READ}
        for transaction in transactions
    ]
    writer_by_value = {
        (key, value): transaction_id
        for transaction_id, transaction in enumerate(transactions)
        for function, key, value in transaction.steps
        if function is not READ and transaction.outcome != "fail"
    }
    reads = [_find_external_reads(transaction) for transaction in transactions]

    def has_missed(key: Any, result: Any, writer: int) -> bool:
        if model == LIST_APPEND:
            return writes[writer][key] not in result
        earlier_writers = set()
        while result is not None and writer not in earlier_writers:
            earlier_writers.add(writer)
            overwritten = next((value for read_key, value in reads[writer] if read_key == key), None)
            if overwritten == result:
                return True
            writer = writer_by_value.get((key, overwritten), writer)
        return result is None

    for reader, results in enumerate(reads):
        seen_by_writer = {
            writer: (key, value)
            for key, result in results
            for value in (result if model == LIST_APPEND else (result,))
            if (writer := writer_by_value.get((key, value), reader)) != reader
        }
        for writer, (seen_key, seen_value) in seen_by_writer.items():
            for key, result in results:
                if key != seen_key and key in writes[writer] and has_missed(key, result, writer):
                    sentence = (
                        f"T1 saw that T2 wrote {format_edn(seen_value)} to {format_edn(seen_key)},"
                        f" but not that it wrote {format_edn(writes[writer][key])} to {format_edn(key)}"
                    )
                    yield AnomalyFinding(FRACTURED_READ, (reader, writer), (sentence,))
                    break


def _find_external_reads(transaction: Transaction) -> list[tuple[Any, Any]]:
    """(key, result) of each read of a key that the transaction had not yet written."""
    written_keys, results = set(), []
    for function, key, value in transaction.steps if transaction.outcome == "ok" else ():
        if function is not READ:
            written_keys.add(key)
        elif key not in written_keys:
            results.append((key, value))
    return results
