"""Searches one key's history for a linearization, in one go."""

from brownout.consistency.linearizability.search import DEFAULT_STEP_BUDGET, KeySearch


def search_history(history, model, max_steps=DEFAULT_STEP_BUDGET):
    """Returns the answer and the number of model steps that it took."""
    key_search = KeySearch(history, model)
    return key_search.resume(max_steps), key_search.step_count
