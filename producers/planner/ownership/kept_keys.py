"""Keep an object's current name in the plan when the source is not allowed to rename the object.

Suppose that the source renames a device from ``old`` to ``new``. The rename is not allowed, because another source owns
the name, or because ``on_drift`` or ``create_only`` protects it.

Normally, a protected field is simply left out of the write. That is not enough for a name, because operations use names
to find their objects and the objects that they link to. The whole plan must therefore continue to call the device
``old``, and its interface ``(old, eth0)``. This takes two steps:

1. Each row has a reference (``row.ref``), which the plan uses to find the row's object. :func:`keep_current_names`
   changes this reference to ``old``, and does the same for links from other rows. The row's name field still contains
   ``new``. That value is needed to detect conflicts, and to record what the source wants.
2. After the conflicts are decided, :func:`align_fields_with_name` sets the name field to ``old`` as well.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ledger.plan.canonical import same_bytes
from ledger.plan.describe import format_object, is_reference
from ledger.plan.keys import is_usable
from producers.errors import InvalidRowError
from producers.planner.extract.records import NodeRecord, ObjectRef
from producers.planner.match.renames import depends_on_doubted_id
from producers.planner.model import DesiredObject, Matches, PlanningContext, Row
from producers.planner.ownership.conflicts import would_lose
from producers.planner.ownership.drift import DriftJudge, note_kept
from producers.planner.problems import Problems


def keep_current_names(context: PlanningContext, matches: Matches, problems: Problems) -> Matches:
    """Return the matches with each row under the name that its object has after the plan.

    A row is skipped instead if that name is incomplete, or if another row has the same name.
    """
    kept_identifiers = _find_kept_identifiers(context, matches)
    if not kept_identifiers:
        return matches
    names = _FinalNames(matches, kept_identifiers)
    final_refs = {row: names.get(row) for row in matches.rows if row.has_valid_identity}
    unusable = _find_unusable_names(final_refs)
    replacements = {}
    for row, ref in final_refs.items():
        if row in unusable:
            _skip_row(matches, row, ref, problems)
        elif ref != row.ref:
            replacements[row.ref] = ref
    return _replace_names(matches, replacements)


def _find_unusable_names(final_refs: Mapping[Row, ObjectRef]) -> set[Row]:
    """Return the rows that cannot take their objects' names, because those are incomplete or belong to other rows."""
    uses = Counter(final_refs.values())
    renamed_rows = {}  # By the name that each is to take.
    pending = []
    for row, ref in final_refs.items():
        if ref == row.ref:
            continue
        is_complete = all(is_usable(part) for part in ref.identity.values())
        if is_complete and uses[ref] == 1:
            renamed_rows[ref] = row
        else:
            pending.append(row)
    unusable = set()
    while pending:
        row = pending.pop()
        unusable.add(row)
        # A skipped row stays under its name in the source, so no other row can take that name.
        if row.ref in renamed_rows:
            pending.append(renamed_rows.pop(row.ref))
    return unusable


def withdraw_renames(matches: Matches, identifiers: Mapping[Row, Sequence[str]]) -> Matches:
    """Return the matches as if the source still had the nodes' values for some identifiers of some rows."""
    names = _FinalNames(matches, identifiers)
    replacements = {}
    for row in matches.rows:
        if row.has_valid_identity and names.get(row) != row.ref:
            replacements[row.ref] = names.get(row)
    return _replace_names(matches, replacements, in_source=True)


def _skip_row(matches: Matches, row: Row, kept: ObjectRef, problems: Problems) -> None:
    message = (
        f"{row.label} must keep the key {format_object(kept.kind, kept.identity)}, which was set by another source or "
        "a person. However, that key is incomplete or belongs to another row."
    )
    advice = "give the object the same key in Infrahub and in all sources"
    if depends_on_doubted_id(matches, [row.ref]):
        # An error would refuse the plan, and nobody could reject the renames that probably cause this.
        advice = f"if the rows describe different objects than before, reject the waiting renames; otherwise {advice}"
        problems.block(row.record, InvalidRowError(message, next_action=advice), "doubted key cannot be kept")
    else:
        problems.add_error(row.record, InvalidRowError(message, next_action=advice), "key cannot be kept")


def align_fields_with_name(item: DesiredObject) -> DesiredObject:
    """Return an object whose identifiers agree with its name, with a note for each identifier that was reset.

    An identifier that has lost a conflict already agrees, and the conflict explains it.
    """
    if item.row.ref == item.row.source_ref:
        return item
    for field, part in item.row.ref.identity.items():
        is_other_value = field in item.values and not same_bytes(item.values[field], part)
        is_other_peer = field in item.peers and is_reference(part) and item.peers[field] != (ObjectRef.from_json(part),)
        if is_other_value or is_other_peer:
            item = note_kept(item.with_identifier(field), field)
    return item


def _find_kept_identifiers(context: PlanningContext, matches: Matches) -> dict[Row, list[str]]:
    """Return, for each row that would rename its node, the identifiers that it may not change."""
    drift = DriftJudge(context, matches)
    kept: dict[Row, list[str]] = defaultdict(list)
    for row in matches.rows:
        node = matches.get_node(row)
        if node is None or node.ref == row.ref or not row.has_valid_identity:
            continue
        for field in row.ref.identity:
            is_set = field in row.record.values or field in row.peers
            if not is_set or field in node.many:
                continue
            if would_lose(context, matches, row, node.id, field) or drift.keeps_identifier(row, node, field):
                kept[row].append(field)
    return dict(kept)


class _FinalNames:
    """The name of each row after the plan. It has the node's value for a kept identifier, and its parents' names."""

    def __init__(self, matches: Matches, kept_identifiers: Mapping[Row, Sequence[str]]) -> None:
        self._matches = matches
        self._kept_identifiers = kept_identifiers
        self._rows = {row.ref: row for row in matches.rows if row.has_valid_identity}
        self._refs: dict[Row, ObjectRef] = {}

    def get(self, row: Row) -> ObjectRef:
        """Return the name that a row's object has after the plan."""
        if row not in self._refs:
            # ``_build`` calls this method for parents, and a kept parent may be a child in the source. Storing the
            # source's name first ends that recursion.
            self._refs[row] = row.ref
            self._refs[row] = self._build(row)
        return self._refs[row]

    def _build(self, row: Row) -> ObjectRef:
        identity = dict(row.ref.identity)
        if node := self._matches.get_node(row):
            for field in self._kept_identifiers.get(row, ()):
                identity[field] = self._get_current_part(node, field)
        for field, part in identity.items():
            is_attribute = field in row.record.values
            if not is_attribute:
                identity[field] = self._rename_parents(part)
        return ObjectRef.build(row.kind, identity)

    def _get_current_part(self, node: NodeRecord, field: str) -> Any:
        """Return a node's attribute or single peer as an identity has it, or None if that peer has no name."""
        pointer = node.one.get(field)
        peer = None if pointer is None else self._matches.get_final_ref(pointer.id)
        return node.values.get(field) if peer is None else peer.to_json()

    def _rename_parents(self, part: Any) -> Any:
        if isinstance(part, list):
            return sorted(map(self._rename_parents, part), key=ObjectRef.from_json)
        row = self._rows.get(ObjectRef.from_json(part)) if is_reference(part) else None
        return part if row is None else self.get(row).to_json()


def _replace_names(
    matches: Matches, replacements: Mapping[ObjectRef, ObjectRef], *, in_source: bool = False
) -> Matches:
    rows = {}
    for row in matches.rows:
        peers = {field: tuple(replacements.get(ref, ref) for ref in refs) for field, refs in row.peers.items()}
        ref = replacements.get(row.ref, row.ref)
        source_ref = replacements.get(row.source_ref, row.source_ref) if in_source else row.source_ref
        rows[row] = replace(row, ref=ref, source_ref=source_ref, peers=peers)
    added_nodes = {new: matches.nodes_by_ref[old] for old, new in replacements.items() if old in matches.nodes_by_ref}
    return replace(
        matches,
        rows=list(rows.values()),
        refs=matches.refs | set(replacements.values()),
        nodes_by_ref={**matches.nodes_by_ref, **added_nodes},
        rows_by_node={node_id: rows.get(row, row) for node_id, row in matches.rows_by_node.items()},
    )
