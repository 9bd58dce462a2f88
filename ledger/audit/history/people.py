"""Find the person whom a filter of the history names."""

import json
from collections.abc import Collection
from typing import get_args

from ledger.core.errors import NotFoundError
from ledger.core.principal import Principal, Proof
from ledger.core.text import escape_text, with_close_match
from ledger.store.ledger import Ledger


async def find_person(ledger: Ledger, text: str) -> str:
    """Return the recorded name for a text, which may have spaces around it, or be copied from the history.

    ``bob (token)`` means the same as ``bob``, so it also finds what bob has done under another proof.

    Raises:
        NotFoundError: The ledger knows no such person.
    """
    people = await ledger.changes.list_run_people()
    name = _match_name(text, people)
    if name is None:  # Only then, because this reads all writes.
        people += await ledger.changes.list_source_users()
        name = _match_name(text, people)
    if name is None:
        raise NotFoundError(
            f"The ledger has no run by {with_close_match(text.strip(), people)}.",
            next_action="check the name in the list of runs",
        )
    return name


def _match_name(text: str, names: Collection[str]) -> str | None:
    if text in names:  # A name can itself have spaces around it, or end in "(token)".
        return text
    stripped = text.strip()
    if stripped in names:
        return stripped
    matches = {name for name in names if stripped in _list_labels(name)}
    return matches.pop() if len(matches) == 1 else None  # Long names are shortened, and may then look alike.


def _list_labels(name: str) -> list[str]:
    """Return the ways in which the history shows a name: with each proof, or in quotes as a source's user."""
    labels = [str(Principal(name=name, proof=proof)) for proof in get_args(Proof)]
    return [*labels, escape_text(json.dumps(name, ensure_ascii=False))]
