"""Join the reasons of a sync's triggers into the reason of a run, and take that reason apart again.

Several triggers can lead to one pass, but a run has only one reason. The scheduler therefore stores a list in it::

    ana (token): CHG-1;  bob (signed in): CHG-2; ports only

The separator is a semicolon and *two* spaces. Within an item, each sequence of white space becomes one space, so no
item contains the separator, whatever a person has typed. The list stays on one line, and reads as ordinary text.
"""

from collections.abc import Sequence

from ledger.core.principal import SCHEDULER, Principal

MAX_TRIGGER_REASON_LENGTH = 1000

_SEPARATOR = ";  "  # Stored runs have it, so it must never change.
_MAX_JOINED_LENGTH = 8000  # The SQL function merge_reasons keeps more than this, so that an omission is noticed here.
_OMISSION = "and more"


def format_trigger_reason(principal: Principal, reason: str) -> str:
    """Return the item that records a trigger, or an empty text if the trigger has no reason."""
    if not reason.strip():
        return ""
    return " ".join(f"{principal}: {reason}".split())


def join_reasons(items: Sequence[str]) -> str:
    """Return the reason of a run, given the items from :func:`format_trigger_reason`."""
    listed: list[str] = []
    length = 0
    for item in items:
        length += len(item)
        if length > _MAX_JOINED_LENGTH:
            listed.append(_OMISSION)
            break
        listed.append(item)
    return _SEPARATOR.join(listed)


def split_reasons(committer: Principal, reason: str) -> list[str]:
    """Return the separate reasons of a run. Only the scheduler joins them, so any other committer has given one."""
    if (committer.name, committer.proof) != (SCHEDULER.name, SCHEDULER.proof):
        return [reason]
    return reason.split(_SEPARATOR)
