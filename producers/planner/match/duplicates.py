"""Merges or reports source rows that have the same identity, such as the same name.

Identical rows are merged. For example, a mapping can derive zones from a column of a host list. A thousand hosts in
three zones produce a thousand zone rows, which are merged into three rows.

Rows with the same identity but different values are reported as an error. An example is two different devices that are
both called sw1. ``duplicate_resolution`` decides which of these rows are skipped.

If a mapping entry sets ``merge_duplicates``, rows with the same identity are merged even if their values differ. For
example, NetBox lists a VRRP address once for each of two routers. The merged address is linked to the interface of one
router, and a warning names the interface that was left out.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from dataclasses import replace
from itertools import islice

from ledger.core.text import format_count, join_examples
from ledger.infrahub.composition import Composition
from ledger.plan.canonical import canonical_json_text
from ledger.plan.describe import format_field, format_object
from ledger.plan.errors import DestinationIdentityCollisionError
from ledger.plan.values import is_blank
from producers.errors import InvalidRowError
from producers.planner.extract.exclusions import ExcludedRow
from producers.planner.extract.records import ObjectRef, describe_typed_value
from producers.planner.model import PlanningContext, Row
from producers.planner.problems import Problems

MAX_LISTED_ROWS = 2
"""The number of duplicates that one error lists."""

MAX_LISTED_LOSSES = 10
"""The number of lost values or links that one warning lists."""

OUTGOING_KEY = "outgoing key"
"""The problem subject for a row whose duplicate is in another source."""
_SAME_IDENTITY = "same identity"


def can_merge(same_name_rows: Sequence[Row], problems: Problems) -> bool:
    """Return whether rows with the same identity are all valid, and their entries all set ``merge_duplicates``."""
    return all(row.record.entry.merges_duplicates and not problems.is_skipped(row.record) for row in same_name_rows)


def merge_duplicates(
    context: PlanningContext, rows: Sequence[Row], problems: Problems
) -> tuple[Sequence[Row], list[str]]:
    """Return one row for each object of the entries with ``merge_duplicates``, and warnings about what is lost.

    The object has the values and single links of its main row, and the peers that any of its rows has in a list.
    """
    groups: dict[ObjectRef, list[Row]] = defaultdict(list)
    for row in rows:
        if row.record.entry.merges_duplicates:
            groups[row.ref].append(row)

    merged: dict[Row, Row | None] = {}
    losses: dict[str, list[str]] = defaultdict(list)  # By ``Kind.field``.
    for group in groups.values():
        if len(group) < 2 or not can_merge(group, problems):
            continue
        main = max(group, key=lambda row: _rank_as_main_row(context, row))
        others = [row for row in group if row is not main]
        result = main
        for other in others:
            result = _add_links(context, result, other, problems)
            for name, lost in _find_lost_fields(result, other).items():
                losses[f"{main.kind}.{name}"].append(f"{lost} of {other.label}")
        merged[main] = result
        merged.update(dict.fromkeys(others))
    if not merged:
        return rows, []
    remaining = [merged.get(row, row) for row in rows]
    return [row for row in remaining if row], [_warn_about_losses(name, lost) for name, lost in losses.items()]


def _rank_as_main_row(context: PlanningContext, row: Row) -> tuple[bool, bool]:
    """Prefer the row that the node was synced from, so that a new duplicate changes nothing."""
    tracked = context.get_tracked_nodes(row.record)
    return any(node.id in tracked for node in context.destination.find(row.ref)), bool(tracked)


def _add_links(context: PlanningContext, main: Row, other: Row, problems: Problems) -> Row:
    """Return the main row with the links of ``other`` added to its lists and its empty relationships."""
    relationships = context.schema.kinds[main.kind].relationships
    mapped = {field.name for field in main.record.entry.fields}
    peers = dict(main.peers)
    for name in sorted(mapped.intersection(other.peers) - main.invalid_fields):
        if relationships[name].cardinality == "many":
            peers[name] = tuple(sorted({*peers.get(name, ()), *other.peers[name]}))
        elif not peers.get(name):
            peers[name] = other.peers[name]
    for name in problems.get_incomplete_fields(other.record):
        # The other row's link is unresolved for now. If the node already has that link, the node must keep it.
        if name in mapped and (relationships[name].cardinality == "many" or not peers.get(name)):
            problems.skip_link(main.record, name, f"{name} of {other.label} cannot be synced", because=None)
    excluded_peers = [peer for peer in other.excluded_peers if peer.field in mapped]
    return replace(main, peers=peers, excluded_peers=(*main.excluded_peers, *excluded_peers))


def _find_lost_fields(merged: Row, other: Row) -> dict[str, str]:
    """Return the values and links of ``other`` that the merged row lacks, as text by field."""
    lost = {}
    for name, value in other.record.values.items():
        is_set = not is_blank(value) and value != [] and name not in other.record.defaulted
        if is_set and canonical_json_text(value) != canonical_json_text(merged.record.values.get(name)):
            lost[name] = format_field(other.kind, name, value)
    for name, refs in other.peers.items():
        if missing := [ref for ref in refs if ref not in merged.peers.get(name, ())]:
            lost[name] = " and ".join(format_object(ref.kind, ref.identity) for ref in missing)
    return lost


def _warn_about_losses(field: str, losses: Sequence[str]) -> str:
    listed = join_examples(losses[:MAX_LISTED_LOSSES], len(losses), "; ")
    return f"{field} cannot be kept for {format_count(len(losses), 'row')} merged with a duplicate: {listed}."


def merge_identical_rows(rows: Sequence[Row], problems: Problems) -> Sequence[Row]:
    """Return the rows without those that repeat an earlier one. Rows that share only their identity all remain.

    Call this after the references are resolved, so that the id of any merged row refers to the merged object. This
    function also clears the row ids of derived objects.
    """
    uses = Counter(row.ref for row in rows)
    if len(uses) == len(rows):
        return rows
    groups: dict[Hashable, list[Row]] = defaultdict(list)
    for row in rows:
        content = encode_content(row) if uses[row.ref] > 1 else None  # Encoding is slow, and most rows are unique.
        # If two duplicate devices each have an eth0, those ports remain separate rows.
        own_id = row.record.row_id if waits_for_duplicate(row, problems) else None
        groups[row.ref, content, own_id, problems.is_skipped(row.record)].append(row)
    # If a zone kept the id of its first host, moving that host would rename the zone. The record is changed in place,
    # because ``problems`` already knows it by object identity.
    for row in _find_derived_rows(list(groups.values())):
        row.record.row_id = None
    return [group[0] for group in groups.values()]


def encode_content(row: Row) -> Hashable:
    """Return a value that is equal for rows with the same fields."""
    record = row.record
    peers = frozenset(row.peers.items())
    return canonical_json_text(record.values), peers, record.null_references, row.invalid_fields


def _find_derived_rows(groups: Sequence[Sequence[Row]]) -> list[Row]:
    """Return the first row of each group of identical rows that is derived from the rows of other objects.

    A zone is derived if rows with different ids produce it. This test misses a zone that has only one host. Such a zone
    counts as derived if most rows of its entry are derived. With zones of 3, 1 and 1 hosts, 3 of the 5 rows are
    derived, so all three zones count.
    """
    derived: Counter[int] = Counter()  # By entry: the rows that are merged with rows of other ids.
    ordinary: Counter[int] = Counter()  # By entry: the other rows. Repeats of one id count once.
    for group in groups:
        entry_index = group[0].record.entry.index
        if _has_several_ids(group):
            derived[entry_index] += len(group)
        else:
            ordinary[entry_index] += 1
    derived_entries = {index for index in derived if derived[index] > ordinary[index]}
    return [group[0] for group in groups if _has_several_ids(group) or group[0].record.entry.index in derived_entries]


def _has_several_ids(group: Sequence[Row]) -> bool:
    return len({row.record.row_id for row in group}) > 1


def skip_rows_with_several_nodes(context: PlanningContext, rows: Sequence[Row], problems: Problems) -> None:
    """Skip the rows whose identity is not unique at the destination."""
    for row in rows:
        nodes = context.destination.find(row.ref)
        if len(nodes) > 1:
            ids = ", ".join(node.id for node in nodes)
            error = InvalidRowError(
                f"{row.label} matches {len(nodes)} objects in Infrahub, with the ids {ids}.",
                next_action="remove the duplicates in Infrahub, or choose identifiers that tell them apart",
            )
            problems.add_error(row.record, error, "several matches")


def report_duplicates(
    context: PlanningContext, waiting: Sequence[Row], duplicates: Sequence[Row], problems: Problems
) -> None:
    """Add an error to each ``waiting`` row. The error names the other ``duplicates`` with the same identity."""
    respelled = _list_respelled_identifiers(duplicates)
    advice = _advise_on_duplicates(context, duplicates[0])
    for row in waiting:
        problems.add_error(row.record, _build_duplicate_error(row, duplicates, respelled, advice), _SAME_IDENTITY)


def report_filtered_duplicate(row: Row, duplicate: ExcludedRow, problems: Problems) -> None:
    """Add an error to a new row whose name leads to the node of a row that a filter excludes."""
    error = InvalidRowError(
        f"{row.label} matches an object that was synced from a different row. "
        f"That row is now excluded by {duplicate.describe_filter()}.",
        next_action="rename or delete that object in Infrahub, or let the new row take it over by syncing once with "
        "track_renames: false",
    )
    problems.add_error(row.record, error, _SAME_IDENTITY)


def waits_for_duplicate(row: Row, problems: Problems) -> bool:
    """Return whether a row is skipped because it, or a row that it depends on, is a duplicate."""
    cause = problems.find_root_cause(row.record) if problems.is_skipped(row.record) else None
    return cause is not None and cause.subject in (_SAME_IDENTITY, OUTGOING_KEY)


def _list_respelled_identifiers(group: Sequence[Row]) -> list[str]:
    """Return the identifiers that normalisation has changed in any of the rows that share an identity."""
    return [name for name in group[0].ref.identity if any(name in row.record.original_values for row in group)]


def _advise_on_duplicates(context: PlanningContext, row: Row) -> str:
    composition = Composition(context.schema)
    if any(composition.has_cable_ends(row.kind, name) for name in row.record.references):
        return "give each cable its own label, or remove one of the rows"
    return (
        "correct or remove one of the rows. "
        "If they are different objects, add a field to the key (`identifiers` in the mapping)"
    )


def _build_duplicate_error(
    row: Row, group: Sequence[Row], respelled: Sequence[str], advice: str
) -> DestinationIdentityCollisionError:
    others = (other for other in group if other is not row)  # With wrong identifiers, there are thousands.
    listed = list(islice(others, MAX_LISTED_ROWS))
    total = len(group) - 1
    spellings = [_describe_spelling(other, respelled) for other in listed]
    found = join_examples(spellings, total, " and ", last_separator=" ")
    locations = join_examples([other.record.location for other in listed], total, " and ", last_separator=" ")
    return DestinationIdentityCollisionError(
        f"{row.label} has the same key ({', '.join(sorted(row.ref.identity))}) as {locations}.",
        checked=f"the key of {_describe_spelling(row, respelled)}",
        expected="a key that no other row has",
        found=found,
        next_action=advice,
    )


def _describe_spelling(row: Row, names: Sequence[str]) -> str:
    """Describe a row with some values as the source spells them. Rows may be equal only after normalisation."""
    given = []
    for name in names:
        spelling = row.record.original_values.get(name) or describe_typed_value(row.ref.identity[name])
        given.append(f"{name} given as {spelling}")
    return f"{row.label} [{', '.join(given)}]" if given else row.label
