"""Say what each run in a list has changed, by naming its objects or by counting their kinds.

=======================  ======================================================================
Size of the run          Headline
=======================  ======================================================================
A few objects            sheets: Created site Leesd and rack R2, updated device lds-acc14
Up to 500 operations     sheets: Created site Leeds, 2 devices and 96 physical interfaces
More                     netbox: Created 5,870 objects (mostly physical interfaces and cables)
=======================  ======================================================================

No table counts a run's operations by kind, and a list must not read a large run in full. The kinds of a large run
therefore come from a sample of its operations. Every number in a headline is exact.

Headlines are computed when a list is shown. ``Run.title``, which is part of the JSON output, does not depend on them.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from ledger.core.text import format_count, join_phrases, make_plural, shorten_names, shorten_text
from ledger.lifecycle.run import Run
from ledger.store.ledger import Ledger
from ledger.store.runs import AppliedOperation

MAX_READ_OPERATIONS = 500
"""The number of operations that are read for each run."""

_MAX_READ_EDITED_OBJECTS = 20
"""The number of manually edited objects in a run's plan that are checked for an overwrite."""

_MAX_NAMED_OBJECTS = 5
_MAX_NAMED_KINDS = 4
_MAX_KIND_LENGTH = 60

_KIND = re.compile(r"(?P<namespace>[A-Z][a-z0-9]+)(?P<name>[A-Z][A-Za-z0-9]*)")
_WORD_BOUNDARY = re.compile(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z]{2})")


class ListedRun(NamedTuple):
    """A run in a list. The names in ``headline`` are escaped and truncated, and secrets are masked."""

    run: Run
    headline: str
    has_overwritten_edits: bool


async def describe_runs(ledger: Ledger, runs: Sequence[Run]) -> list[ListedRun]:
    """Return the runs with their headlines, in the same order. A bounded number of rows is read for each run."""
    samples = await ledger.runs.sample_applied_operations(runs, limit=MAX_READ_OPERATIONS)
    overwritten_edits = {}
    for binding_id in {run.binding_id for run in runs}:
        run_ids = [run.run_id for run in runs if run.binding_id == binding_id and _has_changed_destination(run)]
        overwritten_edits[binding_id] = await ledger.runs.count_overwritten_edits(
            binding_id, run_ids, max_objects=_MAX_READ_EDITED_OBJECTS
        )

    listed = []
    for run, sample in zip(runs, samples, strict=True):
        has_overwritten_edits = overwritten_edits[run.binding_id][run.run_id] > 0
        listed.append(ListedRun(run, format_headline(run, sample), has_overwritten_edits))
    return listed


def _has_changed_destination(run: Run) -> bool:
    # The writes of a proposal overwrite nothing until a person merges them.
    return run.applied > 0 and (run.proposal is None or run.status == "merged")


def format_headline(run: Run, sample: Sequence[AppliedOperation]) -> str:
    """Return what a run has changed, given some or all of its applied operations in plan order."""
    # The title of an approved rename has the old name too, which the operations lack.
    is_rename = run.planned_changes is not None and run.planned_changes.renamed > 0
    if not sample or is_rename:
        return run.title

    is_complete = len(sample) == run.applied
    clauses = []
    for action, verb, total in (
        ("create", "created", run.created),
        ("update", "updated", run.updated),
        ("delete", "deleted", run.deleted),
    ):
        if not total:
            continue
        operations = [operation for operation in sample if operation.action == action and not operation.is_step]
        if action == "delete":
            operations.reverse()  # A plan deletes a cable before its switch, and the switch matters more.
        objects = _list_objects(operations, total) if is_complete else _summarise_sample(operations, total)
        clauses.append(f"{verb} {objects}")
    if not clauses:
        return run.title

    if run.failed:
        clauses.append(f"{run.failed:,} failed")
    if run.unknown:
        clauses.append(f"{run.unknown:,} in doubt")
    text = ", ".join(clauses)
    return f"{run.subject}: {text[0].upper()}{text[1:]}"


def _list_objects(operations: Sequence[AppliedOperation], total: int) -> str:
    """Name or count the objects of all operations of one action. ``total`` includes what a delete takes along."""
    is_small = len(operations) <= _MAX_NAMED_OBJECTS
    phrases = _name_objects(operations) if is_small else _count_main_kinds(operations)
    if total > len(operations):
        phrases.append(format_count(total - len(operations), "dependent object"))
    return join_phrases(phrases)


def _count_main_kinds(operations: Sequence[AppliedOperation]) -> list[str]:
    by_kind = defaultdict(list)
    for operation in operations:
        by_kind[operation.kind].append(operation)
    main_kinds = sorted(by_kind, key=lambda kind: -len(by_kind[kind]))[:_MAX_NAMED_KINDS]

    phrases = []
    others = 0
    for kind, of_kind in by_kind.items():
        if kind not in main_kinds:
            others += len(of_kind)
        elif len(of_kind) == 1:  # A misspelt site must not disappear behind the ports of its new switch.
            phrases += _name_objects(of_kind)
        else:
            phrases.append(f"{len(of_kind):,} {_label_kind_in_plural(kind)}")
    if others:
        phrases.append(format_count(others, "other object"))
    return phrases


def _summarise_sample(sample: Sequence[AppliedOperation], total: int) -> str:
    """Return the total of one action, with the kinds that make up most of its sample."""
    objects = format_count(total, "object")
    if not sample:
        return objects

    labels = []
    covered = 0
    for kind, count in Counter(operation.kind for operation in sample).most_common(_MAX_NAMED_KINDS):
        labels.append(_label_kind_in_plural(kind))
        covered += count
        # The total of deletes includes dependent objects, whose kinds the sample does not have.
        if covered > len(sample) / 2 and sample[0].action != "delete":
            return f"{objects} (mostly {join_phrases(labels)})"
    return f"{objects} (including {join_phrases(labels)})"


def _name_objects(operations: Sequence[AppliedOperation]) -> list[str]:
    """Return a phrase for each object. A kind that all objects share is said once: "devices sw1", "sw2"."""
    whole_names = [shorten_text(operation.name) for operation in operations]
    short_names = shorten_names(whole_names)
    names = [short_names[name] for name in whole_names]
    kinds = [operation.kind for operation in operations]
    if len(kinds) > 1 and len(set(kinds)) == 1:
        first, *others = sorted(names)
        return [f"{_label_kind_in_plural(kinds[0])} {first}", *others]
    return [f"{label_kind(kind)} {name}" for kind, name in zip(kinds, names, strict=True)]


def label_kind(kind: str) -> str:
    """Return a kind as a noun, such as "site" for ``LocationSite`` and "IP address" for ``IpamIPAddress``."""
    match = _KIND.fullmatch(kind)
    if match is None:
        return shorten_text(kind, _MAX_KIND_LENGTH)
    words = [word.lower() if word.istitle() else word for word in _WORD_BOUNDARY.split(match["name"])]
    if match["namespace"] == "Interface":  # The schema library has the noun in the namespace: InterfacePhysical.
        words.append("interface")
    return shorten_text(" ".join(words), _MAX_KIND_LENGTH)


def _label_kind_in_plural(kind: str) -> str:
    label = label_kind(kind)
    return label if label.endswith("chassis") else make_plural(label)
