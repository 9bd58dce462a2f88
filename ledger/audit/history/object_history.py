"""Report the history of one object: every attempt to write it, and the origin of each of its values.

The command line, the Python API, the HTTP API and the dashboard all use the models in this module.

The data comes from the ledger, not from Infrahub. A manual edit in Infrahub therefore appears only if a run has
overwritten it, if a person has chosen to keep it, or if a sync later found the same value in the source.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from itertools import batched, chain
from typing import Any, Literal, Self

from pydantic import Field, computed_field

from ledger.audit.history.choices import find_choices_of_writes, read_chosen_values
from ledger.audit.history.claims import (
    FieldClaim,
    OwnerReason,
    UnconfirmedValue,
    describe_claims,
    describe_unconfirmed,
    explain_owner,
    read_claimed_nodes,
)
from ledger.audit.history.field_names import read_field_names
from ledger.audit.history.found_values import FoundDeletion, FoundValue, read_found_values
from ledger.audit.history.keeps import KeepDecision
from ledger.audit.history.links import ReverseWrite, list_link_changes
from ledger.audit.history.notes import Note
from ledger.audit.history.requested_deletions import find_requested_deletions
from ledger.audit.history.resumptions import find_resumption, read_starts
from ledger.audit.history.signoff import Signoff
from ledger.audit.history.state import ObjectState, get_state
from ledger.audit.history.timeline import read_notes
from ledger.audit.history.write_details import (
    BranchPosition,
    ConflictChoice,
    FoundName,
    IsMappingChanged,
    IsOldChecked,
    OldValue,
    OldValueAuthor,
    OutcomePosition,
    SourceEdits,
    Triggerers,
    WriteAction,
)
from ledger.audit.history.written_state import find_outcomes_by_name, read_node_names
from ledger.core.errors import NotFoundError
from ledger.core.models import Position, View
from ledger.core.principal import Principal, read_principal
from ledger.events.bodies.operations import Effect
from ledger.lifecycle.held_changes import HeldChange
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import canonical_operation_id, same_bytes
from ledger.plan.claims import rename_keys
from ledger.plan.coverage import DELETION, EditAuthor, merge_source_edits
from ledger.plan.describe import SENSITIVE, mask_value
from ledger.plan.ids import TargetId
from ledger.plan.masking import Maskable, mask_result
from ledger.plan.model import NODE_ID
from ledger.plan.records import asserted_fields, observed_values
from ledger.store.changes import LoggedRun, Selection, WrittenField
from ledger.store.history import (
    END_OF_LOG,
    FieldWrite,
    Node,
    NodeName,
    Order,
    Outcome,
    OutcomeRow,
    RecordedMerge,
)
from ledger.store.ledger import Ledger

_NODES_PER_QUERY = 500


class ValueChange(View):
    """What an operation did, or tried to do, to one field."""

    old: OldValue
    new: Any
    is_old_known: bool = Field(
        description="Whether the old value is known. False if the write created the object, or if the plan "
        "recorded no old values."
    )
    is_old_checked: IsOldChecked
    edit_author: OldValueAuthor = None
    choice: ConflictChoice = None
    peer_ids: list[str | None] | None = Field(default=None, description="The node ID of each linked object in `new`.")
    link: Literal["added", "removed"] | None = Field(
        default=None,
        description="Set if this relationship changed because the object at its other end was written. In that "
        "case, `new` or `old` contains only that linked object.",
    )


class Cause(View):
    """The object whose write or delete affected another object."""

    node_id: str | None
    kind: str
    name: str


class HistoryEntry(Maskable):
    """One attempt to write an object."""

    position: OutcomePosition
    recorded_at: datetime
    merge: RecordedMerge | None = Field(
        description="The merge that brought the change into this branch, if the change was made on another branch."
    )
    branch_position: BranchPosition
    outcome: Outcome = Field(
        description="The result of the attempt to write. `unknown` means that the write may or may not have been "
        "applied. If `effect` is set, the result was inferred by reading Infrahub afterwards, and is "
        "not certain."
    )
    refused: bool = Field(
        description="Whether Infrahub answered the write with an error. True only if the outcome was logged as "
        "`unknown`, since Infrahub may change data despite an error."
    )
    effect: Effect | None = Field(
        description="If the outcome was logged as `unknown`, the result of checking afterwards whether the write was"
        " applied. This result determines `outcome`."
    )
    observed_position: Position | None = Field(
        description="The log position of the event that records `effect`. The position refers to the log of the "
        "branch on which the write was made."
    )
    action: WriteAction
    run_id: str
    operation_id: str
    ordinal: int
    attempt: int
    source: str
    committer: Principal
    triggered_by: Triggerers = Field(default=[])
    actor: str = Field(
        description="The name of the person or program that committed the plan. See `committer` for details."
    )
    reason: str
    error: str | None
    message: str | None
    approval: Signoff | None = Field(description="The approver's decision, if a rule required approval.")
    release: Signoff | None = Field(description="The confirmation of a plan that only a safety check made wait.")
    resumption: Signoff | None = Field(
        description="Who last resumed the run before this write was attempted, and why. An approval does not count, "
        "and neither does the writer's own continuation after a crash or an outage."
    )
    cause: Cause | None = Field(
        description="The object whose write or deletion caused this change as a side effect, if any."
    )
    found_name: FoundName
    source_edits: SourceEdits = Field(default_factory=list)
    is_mapping_changed: IsMappingChanged = False
    changes: dict[str, ValueChange]

    def locate_run(self, binding_id: int) -> LoggedRun:
        """Return the entry's run, given the binding in whose history the entry is."""
        return LoggedRun(self.merge.branch_binding_id if self.merge else binding_id, self.run_id)

    def mask(self) -> Self:
        """Return a copy with secrets masked."""
        changes = {}
        cause = self.cause
        for field, change in self.changes.items():
            values = {"old": mask_value(field, change.old), "new": mask_value(field, change.new)}
            if SENSITIVE in values.values():
                values["peer_ids"] = None
                if change.link or self.action == "unlink":  # The cause is the masked peer.
                    cause = None
            changes[field] = change.model_copy(update=values)
        return self.model_copy(update={"changes": changes, "cause": cause})


TimelineItem = HistoryEntry | FoundValue | Note


class History(View):
    """The attempts to write an object and the notes about it, newest first."""

    node: Node
    former_names: list[str] = Field(description="The other names that the object has had, oldest first.")
    entries: list[HistoryEntry]
    found: list[FoundValue] = Field(
        default_factory=list,
        description="The values that changed in a source but needed no write, because Infrahub already had them. "
        "The newest value is first.",
    )
    notes: list[Note] = Field(
        default_factory=list, description="The rejections, reopenings and found deletions of the object, newest first."
    )
    has_more: bool = Field(
        description="Whether there are earlier entries. To get them, pass the last entry's position as `before`."
    )
    components: list[History] = Field(
        default_factory=list,
        description="The histories of the object's components, such as ports, including nested components. Each covers"
        " the time during which the component belonged to the object. Empty if the history is paginated.",
    )

    @computed_field  # type: ignore[prop-decorator]
    @property
    def found_deletions(self) -> list[FoundDeletion]:
        """Each of the `notes` in which a run found the object deleted in Infrahub."""
        deletions = []
        for note in self.notes:
            if not note.is_decision:
                deletions.append(FoundDeletion.model_validate(vars(note) | {"recorded_at": note.time}))
        return deletions

    @computed_field  # type: ignore[prop-decorator]
    @property
    def keeps(self) -> list[KeepDecision]:
        """Each of the `notes` in which a person kept the object when a plan would have deleted it."""
        return [KeepDecision.from_note(note) for note in self.notes if note.keeps_object]

    def list_timeline(self) -> list[TimelineItem]:
        """Return the attempts, the found values and the notes together, newest first."""
        items: list[TimelineItem] = [*self.notes, *self.found, *self.entries]
        return sorted(items, key=lambda item: item.position, reverse=True)


class KeptEdit(View):
    """A change that was made directly in Infrahub, and that a person has chosen to keep."""

    value: Any = Field(
        description="The manually edited value that was found in Infrahub during planning. Null if the edit "
        "deleted the object."
    )
    edit_author: EditAuthor | None = Field(description="Who made the edit, according to the plan.")
    run_id: str = Field(description="The run that would have overwritten this manual edit, and that a person rejected.")
    decision: Signoff


class FieldBlame(Maskable):
    """The value of a field and its origin."""

    field: str
    value: Any = Field(description="The value from the field's last confirmed write. Null if `last_change` is null.")
    peer_ids: list[str | None] | None = Field(description="The node ID of each linked object in `value`, where known.")
    owner: str | None = Field(
        description="The source that owns the field. A different source may have written the field last."
    )
    owner_reason: OwnerReason | None = Field(
        default=None,
        description="Why `owner` owns the field, if another source also has a value. `taken` means that the field "
        "was taken from its previous owner, for example with `--force-conflicts`.",
    )
    claims: list[FieldClaim] = Field(
        default=[], description="The latest value from each source, starting with the field's owner."
    )
    last_change: HistoryEntry | None = Field(
        description="The last confirmed write of the field, or null if there is none."
    )
    in_doubt: list[HistoryEntry] = Field(
        description="The attempts to write this field that may or may not have succeeded, newest first. Attempts "
        "before `last_change` are omitted."
    )
    found: FoundValue | None = Field(
        default=None, description="A value that a run found in Infrahub after `last_change`. It is newer than `value`."
    )
    kept_edit: KeptEdit | None = Field(
        default=None, description="The manual edit that has replaced `value` in Infrahub."
    )
    former_name: str | None = Field(
        None,
        description="The name that the field had when it was last written. Set only if the field has been renamed "
        "since then.",
    )
    is_removed: bool = Field(
        False,
        description="Whether the field was removed from the schema after it was last written, as detected by a run.",
    )
    inherited_from: int | None = Field(
        default=None,
        description="The destination ID of the default branch. Set only if `last_change` was made on the default "
        "branch and inherited by this branch.",
    )

    @property
    def choice(self) -> Signoff | None:
        """The resolution of a conflict that has led to ``last_change``."""
        change = self.last_change.changes.get(self.former_name or self.field) if self.last_change else None
        return change.choice if change else None

    def mask(self) -> Self:
        """Return a copy with secrets masked."""
        entries = mask_result({"last_change": self.last_change, "in_doubt": self.in_doubt})
        kept = self.kept_edit
        if kept is not None:
            kept = kept.model_copy(update={"value": mask_value(self.field, kept.value)})
        return self.model_copy(update={"value": mask_value(self.field, self.value), "kept_edit": kept, **entries})


class Blame(View):
    """The fields of an object, now or at an earlier position. A deleted object has its last values."""

    node: Node
    fields: list[FieldBlame]
    claimed_by: list[str] = Field(description="The sources that supply the object.")
    enriched_by: list[str] = Field(description="The sources that only add values to the object, with `update_only`.")
    unconfirmed: list[UnconfirmedValue] = Field(default=[], description="The values that no source supplies any more.")
    deletion: HistoryEntry | None = Field(
        description="The delete that removed the object. If its outcome is `unknown`, the object may still exist."
    )
    recorded_delete: HistoryEntry | None = Field(
        description="The latest planned deletion of the object that was only recorded in the ledger, and not "
        "executed in Infrahub."
    )
    found_deletion: FoundDeletion | None = Field(
        default=None, description="Set if a run has found the object deleted in Infrahub, and it has not returned."
    )
    kept_deletion: KeptEdit | None = Field(
        default=None,
        description="Set if the object was deleted manually in Infrahub, and a person chose not to recreate it.",
    )

    def get_field(self, name: str) -> FieldBlame:
        """Return the blame of one field, or raise ``KeyError``."""
        return {item.field: item for item in self.fields}[name]


async def get_history(ledger: Ledger, node: Node, *, before: int | None = None, limit: int | None = None) -> History:
    """Return the attempts to write an object: all of them, or the last ``limit`` before a position.

    The writes of one merge count as one.
    """
    lookahead = None if limit is None else limit + 1  # One more position shows whether there are earlier entries.
    present_names = await read_node_names(ledger, node.binding_id, [node.key], END_OF_LOG)
    node = present_names.rename_node(node)
    link_changes = await list_link_changes(ledger, node.binding_id, [node])
    positions = await _list_positions(ledger, node, link_changes, before, lookahead)
    names = await ledger.history.list_node_names(node.binding_id, [node.key])
    entries = await _load_entries(ledger, node, positions[:limit], link_changes)
    has_more = limit is not None and len(positions) > limit

    # A page reaches back to its oldest entry, where the next page begins.
    page_start = min(positions[:limit]) if has_more else 0
    page_end = END_OF_LOG if before is None else before
    page = range(page_start, page_end)
    found = await read_found_values(ledger, node.binding_id, [node.key])
    notes = await read_notes(ledger, await _select_positions(ledger, node.binding_id, page), [node])
    return History(
        node=node,
        former_names=_list_former_names(node, names),
        entries=list(entries.values()),
        found=[item for item in reversed(found[node.key].changes) if item.position in page],
        notes=notes[node.key],
        has_more=has_more,
    )


async def _select_positions(ledger: Ledger, binding_id: int, positions: range) -> Selection:
    binding = await ledger.bindings.get_by_id(binding_id)
    if binding is None:
        raise NotFoundError(f"The ledger has no destination {binding_id}.", next_action="check the destination's id")
    return Selection(binding, after=positions.start - 1, until=positions.stop - 1)


async def list_histories(
    ledger: Ledger, binding_id: int, nodes: Sequence[Node], notes_of: Selection | None = None
) -> list[History]:
    """Return all attempts to write some objects of one binding, and all notes or those that ``notes_of`` selects.

    This takes a few queries for hundreds of objects.
    """
    positions: dict[str, set[int]] = defaultdict(set)
    for outcome in await ledger.history.list_outcomes_by_name(binding_id):
        positions[outcome.node_key].add(outcome.position)

    selection = notes_of or await _select_positions(ledger, binding_id, range(END_OF_LOG))
    notes = await read_notes(ledger, selection, nodes)
    histories = []
    for batch in batched(nodes, _NODES_PER_QUERY, strict=False):
        keys = [node.key for node in batch]
        for key, position in await ledger.history.list_positions_of_nodes(binding_id, keys):
            positions[key].add(position)
        link_changes = await list_link_changes(ledger, binding_id, batch)
        for change in link_changes:
            positions[change.node_id].add(change.write.position)
        names = defaultdict(list)
        for name in await ledger.history.list_node_names(binding_id, keys):
            names[name.node_id].append(name)
        entries = await _load_entries_by_node(ledger, binding_id, batch, positions, link_changes)
        present_names = await read_node_names(ledger, binding_id, keys, END_OF_LOG)
        found = await read_found_values(ledger, binding_id, keys)
        for node in map(present_names.rename_node, batch):
            history = History(
                node=node,
                former_names=_list_former_names(node, names[node.key]),
                entries=list(entries[node.key].values()),
                found=list(reversed(found[node.key].changes)),
                notes=notes[node.key],
                has_more=False,
            )
            histories.append(history)
    return histories


def _list_former_names(node: Node, names: Sequence[NodeName]) -> list[str]:
    # Where a plan cannot use an object's key, it uses an id or a placeholder. Those are not names.
    former_names = [item.name for item in names if item.name != node.name and list(item.identity) != [NODE_ID]]
    return list(dict.fromkeys(former_names))


async def _list_positions(
    ledger: Ledger, node: Node, link_changes: Sequence[ReverseWrite], before: int | None, limit: int | None
) -> list[int]:
    before = END_OF_LOG if before is None else before
    positions = set(await ledger.history.list_node_positions(node.binding_id, node.key, before, limit))
    attempts = await find_outcomes_by_name(ledger, node)
    positions.update(attempt.position for attempt in attempts if attempt.position < before)
    positions.update(change.write.position for change in link_changes if change.write.position < before)
    return sorted(positions, reverse=True)[:limit]


async def get_blame(ledger: Ledger, node: Node, *, at: int | None = None) -> Blame:
    """Return the value, the owner, the claims and the last change of each field of an object, now or at a position."""
    at = END_OF_LOG if at is None else at
    state = await get_state(ledger, node, at, with_single_links=True)
    objects = await ledger.ownership.read_at(node.binding_id, at, [node.key])
    owned = objects.get(node.key) or ObjectOwnership(kind=node.kind)
    field_names = await read_field_names(ledger, node.binding_id, at)
    inherited = await _find_inherited_fields(ledger, node, at)
    entries = await _load_entries(ledger, node, _list_state_positions(state), state.reverse_writes)
    found = state.found

    fields = []
    for name in sorted({*state.writes, *state.in_doubt, *inherited, *found, *owned.owners, *_list_shared_lists(owned)}):
        last, owner = state.writes.get(name), owned.owners.get(name)
        doubts = [
            _describe_doubt(entries[write.order], write, name) for write in reversed(state.in_doubt.get(name, []))
        ]
        if last is None and name in inherited:
            on_branch = {"owner": owner, "in_doubt": doubts, "found": found.get(name, inherited[name].found)}
            fields.append(inherited[name].model_copy(update=on_branch))
            continue
        fields.append(
            FieldBlame(
                field=name,
                value=last.new if last else None,
                peer_ids=last.peer_ids if last else None,
                owner=owner,
                last_change=entries[last.order] if last else None,
                in_doubt=doubts,
                found=found.get(name),
                former_name=last.field if last and last.field != name else None,
                is_removed=field_names.is_removed(node.kind, name),
            )
        )
    nodes = await _read_claimed_nodes_at(ledger, node, owned, at)
    unconfirmed = await describe_unconfirmed(ledger, node.binding_id, {node.key: owned}, nodes, at)
    names = await read_node_names(ledger, node.binding_id, [node.key], at)
    requested = {} if state.is_deleted else await find_requested_deletions(ledger, node.binding_id, [node.key], at)
    blame = Blame(
        node=names.rename_node(node),
        fields=await _add_claims(ledger, node, owned, fields, nodes, at),
        unconfirmed=unconfirmed[node.key],
        claimed_by=owned.claimants,
        enriched_by=_list_enriching_sources(owned),
        deletion=entries.get(state.deletion.order) if state.deletion else None,
        found_deletion=requested.get(node.key, state.found_deletion),
        recorded_delete=entries.get(Order(state.recorded_delete)) if state.recorded_delete else None,
    )
    return await _add_kept_edits(ledger, blame, at)


async def _add_kept_edits(ledger: Ledger, blame: Blame, at: int) -> Blame:
    """Add the edits that a person has kept, unless a run has overwritten them since they were seen."""
    node = blame.node
    create_id = TargetId(canonical_operation_id("create", node.kind, node.identity))
    written_at = {item.field: item.last_change.position for item in blame.fields if item.last_change}
    edits, deletion = {}, None
    for repair in await ledger.approvals.find_kept_edits(node.binding_id, [node.key, create_id], at):
        seen_at = repair.approval.requested_position
        if repair.target == node.node_id:
            for name in repair.kept_fields:
                if written_at.get(name, 0) < seen_at:
                    edits[name] = _describe_kept_edit(repair, name)
        elif repair.target == create_id and not node.is_deleted and max(written_at.values(), default=0) < seen_at:
            deletion = _describe_kept_edit(repair, DELETION)
    fields = [item.model_copy(update={"kept_edit": edits.get(item.field)}) for item in blame.fields]
    return blame.model_copy(update={"fields": fields, "kept_deletion": deletion})


def _describe_kept_edit(repair: HeldChange, field: str) -> KeptEdit | None:
    rejection, line = repair.approval.rejection, repair.change.line
    if rejection is None or line is None:
        return None
    return KeptEdit(
        value=repair.change.observed.get(field),
        edit_author=line.edit_authors.get(field),
        run_id=repair.approval.run_id,
        decision=Signoff(
            principal=rejection.principal, actor=rejection.actor, reason=rejection.reason, at=rejection.at
        ),
    )


async def _read_claimed_nodes_at(ledger: Ledger, node: Node, owned: ObjectOwnership, at: int) -> dict[str, Node]:
    """Return an object and the peers in its claims, with the identities that they had at a position."""
    nodes = await read_claimed_nodes(ledger, node.binding_id, {node.key: owned})
    names = await read_node_names(ledger, node.binding_id, nodes, at)
    for node_id, claimed in nodes.items():
        nodes[node_id] = claimed.model_copy(update={"identity": names.find_identity(node_id) or claimed.identity})
    return nodes


def _list_enriching_sources(owned: ObjectOwnership) -> list[str]:
    """Return the sources that enrich an object, except those with only unstated values, as during a grace period."""
    return sorted(source for source, claim in owned.claims.items() if claim.update_only and not claim.stated.is_empty)


def _list_shared_lists(owned: ObjectOwnership) -> list[str]:
    """Return the lists to which several sources add peers. They have no owner, and may never have been written."""
    counts = Counter(name for claim in owned.claims.values() for name in claim.peers)
    return [name for name, count in counts.items() if count > 1]


async def _add_claims(
    ledger: Ledger, node: Node, owned: ObjectOwnership, fields: Sequence[FieldBlame], nodes: Mapping[str, Node], at: int
) -> list[FieldBlame]:
    precedence = await ledger.ownership.read_precedence(node.binding_id, at)
    taken_fields = (
        await ledger.ownership.find_taken_fields(node.binding_id, node.key, at) if len(owned.claims) > 1 else set()
    )
    chosen_values = await read_chosen_values(ledger, node.binding_id, node.key, at) if owned.choices else {}
    completed = []
    for item in fields:
        claims = describe_claims(owned, item.field, precedence, nodes)
        choice = owned.choices.get(item.field)
        if choice is not None and not same_bytes(choice.value, chosen_values.get(item.field)):
            # The choice is still in force, but the person has never seen the value that its source has now.
            claims = [claim.model_copy(update={"chooser": None}) for claim in claims]
        reason = explain_owner(owned, item.field, precedence, taken_fields)
        completed.append(item.model_copy(update={"claims": claims, "owner_reason": reason}))
    return completed


def _list_state_positions(state: ObjectState) -> set[int]:
    """Return the positions of the outcomes that make up a state."""
    positions = {write.position for write in chain(state.writes.values(), *state.in_doubt.values())}
    if state.deletion:
        positions.add(state.deletion.position)
    if state.recorded_delete:
        positions.add(state.recorded_delete)
    return positions


def _describe_doubt(entry: HistoryEntry, write: FieldWrite, present_name: str) -> HistoryEntry:
    """Return the entry of a write in doubt, in which readers find the value under the field's present name."""
    if write.field == present_name:
        return entry
    return entry.model_copy(update={"changes": rename_keys(entry.changes, {write.field: present_name})})


async def _find_inherited_fields(ledger: Ledger, node: Node, at: int) -> dict[str, FieldBlame]:
    """Return the fields that the default branch had written when the last run on a branch started, by name."""
    base = await ledger.ownership.read_base(node.binding_id, at)
    if base is None or base.binding_id is None:
        return {}
    originals = await ledger.history.list_nodes([base.binding_id], [node.key])
    if not originals:
        return {}
    blame = await get_blame(ledger, originals[0], at=base.position)
    written = [item for item in blame.fields if item.last_change is not None]
    peer_ids = chain.from_iterable(item.peer_ids or () for item in written)
    names = await read_node_names(ledger, node.binding_id, set(filter(None, peer_ids)), at)
    inherited = {}
    for item in written:
        value = names.rename_peers(item.value, item.peer_ids)  # The branch may have renamed a peer.
        inherited[item.field] = item.model_copy(update={"value": value, "inherited_from": base.binding_id})
    return inherited


async def _load_entries(
    ledger: Ledger, node: Node, positions: Collection[int], reverse_writes: Sequence[ReverseWrite]
) -> dict[Order, HistoryEntry]:
    """Return the entries at some positions, newest first."""
    entries = await _load_entries_by_node(ledger, node.binding_id, [node], {node.key: positions}, reverse_writes)
    return entries[node.key]


async def _load_entries_by_node(
    ledger: Ledger,
    binding_id: int,
    nodes: Sequence[Node],
    positions: Mapping[str, Collection[int]],
    reverse_writes: Sequence[ReverseWrite],
) -> dict[str, dict[Order, HistoryEntry]]:
    """Return the entries of each node at its ``positions``, newest first. Both are by ``Node.key``."""
    all_positions = set(chain.from_iterable(positions[node.key] for node in nodes))
    writes: dict[str | None, dict[Order, list[FieldWrite]]] = defaultdict(lambda: defaultdict(list))
    merged_positions = defaultdict(set)  # The positions in a branch's log, by the position of the merge.
    for write in await ledger.history.list_writes_at(binding_id, [node.key for node in nodes], all_positions):
        writes[write.node_id][write.order].append(write)
        merged_positions[write.position].add(write.branch_position)
    for reverse in reverse_writes:
        write = reverse.to_write()
        if write.position not in positions[reverse.node_id]:
            continue
        known = writes[write.node_id][write.order]
        # The delete of a peer has its own row for a link that the ledger wrote, or if it deleted this object too.
        if not any(other.field == write.field or other.action == "delete" for other in known):
            known.append(write)
            merged_positions[write.position].add(write.branch_position)

    rows = {Order(row.position): row for row in await ledger.history.list_outcomes(binding_id, all_positions)}
    merges = {merge.position: merge for merge in await ledger.history.list_merges(binding_id, all_positions)}
    for position, merge in merges.items():
        await ledger.projections.catch_up(
            merge.branch_binding_id
        )  # The run and the operation are in the tables of the branch.
        merged = merged_positions[position]
        for row in await ledger.history.list_outcomes(merge.branch_binding_id, merged, merged_into=binding_id):
            rows[Order(position, row.position)] = row

    remapped = await ledger.changes.find_plans_with_changed_mapping({row.plan_checksum for row in rows.values()})
    resumptions = await _find_resumptions(ledger, binding_id, rows, merges)
    entries: dict[str, dict[Order, HistoryEntry]] = {}
    for node in nodes:
        own_writes = writes[node.key]
        orders = {Order(position) for position in positions[node.key]} | own_writes.keys()
        entries[node.key] = {}
        for order in sorted(orders, reverse=True):
            if order in rows:
                its_merge = merges.get(order.position)
                entries[node.key][order] = _build_entry(
                    node, rows[order], own_writes[order], its_merge, remapped, resumptions[order]
                )
    await _add_choices(ledger, binding_id, entries)
    return entries


async def _find_resumptions(
    ledger: Ledger, binding_id: int, rows: Mapping[Order, OutcomeRow], merges: Mapping[int, RecordedMerge]
) -> dict[Order, Signoff | None]:
    """Return the resumption behind each outcome. ``merges`` are by their position."""
    runs = {}
    for order, row in rows.items():
        merge = merges.get(order.position)
        runs[order] = LoggedRun(merge.branch_binding_id if merge else binding_id, row.run_id)
    starts = await read_starts(ledger, set(runs.values()))
    return {order: find_resumption(starts[runs[order]], row.position) for order, row in rows.items()}


async def _add_choices(ledger: Ledger, binding_id: int, entries: Mapping[str, Mapping[Order, HistoryEntry]]) -> None:
    """Set ``choice`` in the changes of some new entries, which are given by node."""
    entries_by_write = defaultdict(list)  # A run can make several attempts.
    for node_key, own_entries in entries.items():
        for entry in own_entries.values():
            if entry.action not in ("create", "update"):
                continue
            run = entry.locate_run(binding_id)
            for field, change in entry.changes.items():
                entries_by_write[WrittenField(run, node_key, field, tuple(change.peer_ids or ()))].append(entry)

    for write, choice in (await find_choices_of_writes(ledger, binding_id, entries_by_write.keys())).items():
        for entry in entries_by_write[write]:
            entry.changes[write.field] = entry.changes[write.field].model_copy(update={"choice": choice})


def _build_entry(
    node: Node,
    row: OutcomeRow,
    writes: Sequence[FieldWrite],
    merge: RecordedMerge | None,
    remapped_plans: Collection[str],
    resumption: Signoff | None,
) -> HistoryEntry:
    is_approved = bool(row.approval and row.approval["needs_approver"])
    grant = _parse_signoff(row.approval) if row.approval else None
    planned_edits = (row.coverage or {}).get("source_edits", [])
    is_about_other = row.node_id not in (None, node.node_id)
    return HistoryEntry(
        position=merge.position if merge else row.position,
        recorded_at=row.recorded_at,
        merge=merge,
        branch_position=row.position if merge else 0,
        outcome=row.outcome,
        refused=row.refused,
        effect=row.effect,
        observed_position=row.observed_position,
        action=writes[0].action if writes else row.action,
        run_id=row.run_id,
        operation_id=row.operation_id,
        ordinal=row.ordinal,
        attempt=row.attempt,
        source=row.source,
        committer=Principal(name=row.actor, proof=row.actor_proof, via=row.actor_via, subject=row.actor_subject),
        triggered_by=[Principal(**fields) for fields in row.triggered_by or ()],
        actor=row.actor,
        reason=row.reason,
        error=row.error,
        message=row.message,
        approval=grant if is_approved else None,
        release=None if is_approved else grant,
        resumption=resumption,
        cause=Cause.model_validate(row) if is_about_other else None,
        found_name=writes[0].found_name if writes else None,
        source_edits=merge_source_edits(write.source_edits for write in writes) if writes else planned_edits,
        is_mapping_changed=row.plan_checksum in remapped_plans,
        changes={write.field: ValueChange.model_validate(write) for write in writes} or _list_planned_changes(row),
    )


def _parse_signoff(body: Mapping[str, Any]) -> Signoff:
    return Signoff.model_validate({**body, "principal": read_principal(body)})


def _list_planned_changes(row: OutcomeRow) -> dict[str, ValueChange]:
    """Return what the plan wanted to write, for an outcome that left no rows in ``field_write``."""
    observed = observed_values(row.coverage)
    planned = asserted_fields(row.line or {})
    if row.action == "update" and observed:
        # An update also lists the fields that only name its object.
        planned = {name: value for name, value in planned.items() if name in observed}
    checked = set() if row.unchecked_fields is None else observed.keys() - row.unchecked_fields
    return {
        name: ValueChange(
            old=observed.get(name), new=value, is_old_known=name in observed, is_old_checked=name in checked
        )
        for name, value in planned.items()
    }
