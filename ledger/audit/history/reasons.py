"""Decide which changes a reason selects, such as a ticket number. ``history`` and ``revert`` share this rule.

A change can have reasons of its own: the messages in the source's change log, or the reason for a conflict's
resolution. Those always select it. Suppose now that Ana syncs with ``--reason CHG-2``, and that the run also has Ben's
delete for CHG-1:

* If any change of the run has CHG-2 as its own reason, the run is *itemised*, and CHG-2 selects only those changes.
* Otherwise, CHG-2 selects the changes without a reason of their own. It never selects Ben's delete.

The reason of a trigger counts like Ana's. An approval or a resumption is a decision about changes that are already
planned, so its reason selects Ben's delete too, unless the run is itemised or was submitted with that reason.

The query ``field_changes`` applies the rule to written fields, and :func:`has_reason_of_run` to attempts to write.

The search ignores case and matches only whole words. ``CHG-1234`` matches "Rollback of chg-1234, part 2", but not
"CHG-12345". The SQL equivalent is ``reason ~* '\\mCHG-1234\\M'``.
"""

import re

from ledger.core.errors import UsageError
from ledger.lifecycle.run import Run
from ledger.store.changes import Act, LoggedRun, Selection
from ledger.store.ledger import Ledger

MAX_REASON_LENGTH = 200

_WORD_CHARACTER = "[A-Za-z0-9_]"


def parse_reason(text: str) -> str:
    """Return the text to look for, without the spaces around it. Raise ``UsageError`` if it cannot be looked for."""
    reason = text.strip()
    if not reason or len(reason) > MAX_REASON_LENGTH or not reason.isprintable():
        raise UsageError(
            f"The reason to look for must have 1 to {MAX_REASON_LENGTH} printable characters.",
            next_action="give a ticket or a few words, such as CHG-1234",
        )
    return reason


def build_reason_pattern(reason: str) -> str:
    """Return the regular expression for a reason. It means the same to Python and to PostgreSQL in any locale."""
    pattern = ""
    for character in reason:
        cases = {case for case in (character, character.lower(), character.upper()) if len(case) == 1}
        if len(cases) > 1:
            pattern += f"[{''.join(sorted(cases))}]"
        else:
            pattern += re.escape(character)
    if re.fullmatch(_WORD_CHARACTER, reason[0]):
        pattern = f"(?<!{_WORD_CHARACTER}){pattern}"
    if re.fullmatch(_WORD_CHARACTER, reason[-1]):
        pattern = f"{pattern}(?!{_WORD_CHARACTER})"
    return pattern


async def find_itemised_runs(ledger: Ledger, selection: Selection) -> set[LoggedRun]:
    """Return the runs that have the selected reason as a whole, and also as the own reason of a change.

    The plan decides, and not what has been written. The answer therefore stays the same when a run is resumed, or when
    the changes with that reason are approved apart from the others.
    """
    if selection.reason_pattern is None:
        return set()
    resumed_ids = {period.run.run_id for period in selection.resumed_periods}
    plans = await ledger.changes.list_plans_with_reason(selection.reason_pattern, resumed_ids)
    checksums = {checksum for _, checksum in plans}
    edited = await ledger.changes.find_edited_operations(checksums, None, selection.reason_pattern)
    itemised = {run for run, checksum in plans if checksum in edited}
    itemised.update(chosen.write.run for chosen in selection.chosen_writes if selection.includes_reason(chosen.reason))
    return itemised


def has_reason_of_run(selection: Selection, run: Run, resumption: Act | None, *, has_own_reason: bool) -> bool:
    """Return whether the selected reason reaches a change through its run, or True if no reason is selected."""
    if selection.reason_pattern is None:
        return True
    if LoggedRun(run.outcome_binding_id, run.run_id) in selection.itemised_runs:
        return False
    if selection.includes_reason(run.reason):
        return not has_own_reason
    return selection.includes_reason(run.approval_reason, resumption.reason if resumption else None)
