"""Finds the edits of a source row that produced a planned value (ADR 0054).

Suppose that the mapping computes a device's name as ``{{ name or 'U' ~ slot }}``, and that a plan renames the device
from sw1 to core1. The source's change log has these versions of the row::

    edited by      name   slot    result of replaying name    result of replaying slot
    (last write)   sw1    3       sw1                         core1
    Ada            core1  3       core1                       core1
    Max            core1  30      core1                       core1
    Eve            oops   30      oops                        core1
    Eve            core1  30      core1                       core1
    (the sync reads the row)
    Bob            edge1  30

Only the edits that lead from the last written name to the planned name are considered, so Bob's edit is ignored. Each
column is then *replayed*: the name is recomputed after each edit of that column, with all other columns fixed at their
final values. Replaying ``slot`` never changes the result, so Max is not an author. Replaying ``name`` does change the
result. Eve undid her own edit, so Ada is the author of the rename.

The keys of a nested object and the members of a list are also replayed separately. If two people each add a tag, both
are named as authors.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NamedTuple

from jinja2 import UndefinedError

from ledger.core.errors import ApplyLedgerError
from producers.config.paths import ABSENT
from producers.sources.log_entries import RowEdit, RowVersion, restore_cleared_choices, restore_row

Formula = Callable[[Mapping[str, Any]], Any]
"""Computes something from a row of an endpoint, such as the value of a field."""


@dataclass(frozen=True, slots=True)
class _Unknown:
    """A result that cannot be computed, like the name of a former site. Equal columns imply equal results."""

    columns: Mapping[str, Any]


class _Cause(NamedTuple):
    """The edit that produced a result, or None if unclear. The cause is certain if the previous result is known."""

    edit: RowEdit | None
    is_certain: bool


class RowHistory:
    """The versions of a row since an object was last written from it.

    Args:
        versions: Oldest first. The first one is the row before the edits in question, or else its creation.
        current: The row as the API shows it now.
        log_time: The end of the log before the pass read the row. The pass may or may not have seen later versions.
    """

    def __init__(self, versions: Sequence[RowVersion], current: Mapping[str, Any], log_time: datetime | None) -> None:
        names = [name for name in current if any(name in version.columns for version in versions)]
        self._columns = [{name: version.columns.get(name) for name in names} for version in versions]
        self._edits = [version.edit for version in versions]
        self._current = current
        self._rows = [self._restore(columns) for columns in self._columns]
        self._last_seen = 0
        for index, edit in enumerate(self._edits):
            if edit is not None and log_time is not None and edit.time <= log_time:
                self._last_seen = index

    def starts_with(self, formula: Formula, value: Any) -> bool:
        """Return whether the first version is known to give a value."""
        return bool(self._evaluate(formula, self._rows[0], self._columns[0]) == value)

    def find_authors(
        self, formula: Formula, planned: Any, previous: Any = ABSENT, *, has_changed: bool = True
    ) -> set[RowEdit]:
        """Return the updates that produced a value. Updates whose effect is uncertain are omitted.

        Args:
            formula: Computes the value.
            planned: Its result for the row that the pass has read.
            previous: Its result at the last write, if that is known.
            has_changed: False if the first version may have given the planned value already.
        """
        if planned == previous or len(self._rows) == 1:
            return set()
        versions = zip(self._rows, self._columns, strict=True)
        results = [self._evaluate(formula, row, columns) for row, columns in versions]
        # The last write may already include the first edits, if they were made while its pass was reading.
        start = results.index(previous) if previous is not ABSENT and previous in results else 0
        if results[start] == planned:
            return set()

        answers = []
        for end in range(max(start, self._last_seen), len(results)):
            if results[end] == planned:  # The pass may have read this version.
                answers.append(self._explain(formula, results, slice(start, end + 1), has_changed=has_changed))
        return set.intersection(*answers) if answers else set()

    def _explain(self, formula: Formula, results: Sequence[Any], span: slice, *, has_changed: bool) -> set[RowEdit]:
        edits = self._edits[span]
        causes = set()
        for replay in _isolate_parts(self._columns[span]):
            replayed = [self._evaluate(formula, self._restore(columns), columns) for columns in replay]
            if cause := _find_cause(replayed, edits):
                causes.add(cause)
        # No column decides by itself if, for example, a row fails two filters.
        if not causes and (cause := _find_cause(results[span], edits)):
            causes.add(cause)

        # If the value has changed, and only one edit can have done that, then the old value need not be known.
        is_only_explanation = has_changed and len({cause.edit for cause in causes}) == 1
        authors = set()
        for edit, is_certain in causes:
            if edit is None or not (is_certain or is_only_explanation):
                continue
            index = self._edits.index(edit)
            if results[index] != results[index - 1]:  # Changes can cancel out, as in 1 m to 100 cm.
                authors.add(edit)
        return authors

    def _restore(self, columns: Mapping[str, Any]) -> Mapping[str, Any]:
        return restore_row(columns, self._columns[-1], self._current)

    def _evaluate(self, formula: Formula, row: Mapping[str, Any], columns: Mapping[str, Any]) -> Any:
        with suppress(ApplyLedgerError, UndefinedError):
            return formula(row)
        # The formula may have read a logged text as a choice, as in ``airflow.value``. That shows what the column is.
        with suppress(ApplyLedgerError, UndefinedError):
            return formula(restore_cleared_choices(row, self._current))
        return _Unknown(columns)


def _find_cause(results: Sequence[Any], edits: Sequence[RowEdit | None]) -> _Cause | None:
    """Return the cause of the last result, or None if it equals the first. ``edits[i]`` produced ``results[i]``."""
    path = [results[0]]  # The results so far, except results that were undone.
    authors: list[RowEdit | None] = [None]
    for result, edit in zip(results[1:], edits[1:], strict=True):
        if result not in path:
            path.append(result)
            authors.append(edit)
            continue
        length = path.index(result) + 1
        for undone in authors[length:]:
            if undone is None or edit is None or undone.user != edit.user:
                authors[length - 1] = None  # Two people have chosen this value.
        del path[length:], authors[length:]

    if len(path) == 1:
        return None
    if not isinstance(path[-2], _Unknown):
        return _Cause(authors[-1], is_certain=True)
    # The unknown result may equal the last one. Then whoever gave it would be the author.
    return _Cause(authors[-1] if len(path) == 2 else None, is_certain=False)


def _isolate_parts(versions: Sequence[Any]) -> Iterator[Sequence[Any]]:
    """Yield the versions of a value once for each part that changes, with all other parts as they are in the end."""
    last = versions[-1]
    if all(version == last for version in versions):
        return
    if all(isinstance(version, dict) for version in versions):
        for key in set().union(*versions):
            for parts in _isolate_parts([version.get(key, ABSENT) for version in versions]):
                yield [_replace_key(last, key, part) for part in parts]
    elif all(_is_flat_list(version) for version in versions):
        yield from _isolate_members(versions)
    else:
        yield versions


def _replace_key(value: Mapping[str, Any], key: str, part: Any) -> dict[str, Any]:
    replaced = {**value, key: part}
    if part is ABSENT:
        del replaced[key]
    return replaced


def _is_flat_list(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, Hashable) for item in value)


def _isolate_members(versions: Sequence[list[Any]]) -> Iterator[Sequence[Any]]:
    # Members that come and go together are one part, because a trunk can gain thousands of VLANs at once.
    member_sets = [set(version) for version in versions]
    groups: dict[tuple[bool, ...], set[Any]] = defaultdict(set)
    for member in set().union(*member_sets):
        presence = tuple(member in members for members in member_sets)
        if not all(presence):
            groups[presence].add(member)

    last = versions[-1]
    for presence, group in groups.items():
        without_group = [member for member in last if member not in group]
        with_group = last if presence[-1] else [*last, *sorted(group, key=str)]
        yield [with_group if is_present else without_group for is_present in presence]
