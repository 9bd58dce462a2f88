"""The month's audit: ``history`` has exactly what the product's mutations did in the sandbox.

People edit the sandbox's store directly, so every mutation is the product's. Those on a branch count once it is merged.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from ledger.app.context import Context
from ledger.app.reports.audit import export
from ledger.app.reports.history import ExportInput, open_history, state
from ledger.audit.history.changes import ChangeFilter, FieldChange, iter_pages
from ledger.audit.history.csv_file import stream_csv
from ledger.plan.model import NODE_ID
from scripts.servers.sandbox.graphql.execution import Engine, MutationField, PreparedRequest
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.store.store import SandboxStore
from tests.simulations.month.copies import LastWrites, read_fields
from tests.simulations.month.model import ALL_ATTRIBUTES

_LINKS = ("site", "backup_site", "place", "device", "tags", "ends")

Values = dict[str, dict[str, Any]]
"""The fields of each node of a branch. A link is the sorted names of its peers, and an empty field is None."""


class Row(NamedTuple):
    """A written field. The old value of a link is its number of peers, which the same run may have renamed since."""

    action: str
    node_id: str | None
    field: str | None
    old: Any
    new: Any


class WriteRecord:
    """What each mutation did, by the sandbox's contents just before and after it."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._rows: dict[str, list[Row]] = defaultdict(list)
        self._peer_names: dict[tuple[str | None, str], str] = {}  # As last written, by node id and peer id.
        self.last_writes = LastWrites()
        last_sent: dict[str, Mapping[str, Any]] = {}
        run_mutation, merge_branch = Engine._run_mutation, SandboxStore.merge_branch

        def run_and_record(engine: Engine, request: PreparedRequest, mutation: MutationField, *rest: Any) -> Any:
            before, fields_before = _read_values(request.branch.nodes), read_fields(request.branch.nodes)
            result = run_mutation(engine, request, mutation, *rest)
            branch, after = request.branch.info.name, _read_values(request.branch.nodes)
            is_repeat = after == before and mutation.data == last_sent.get(branch)  # As after a lost response.
            last_sent[branch] = mutation.data
            if mutation.name.startswith("Lab") and not is_repeat:
                sent = []
                if mutation.action == "Delete":
                    rows = _iter_removals(before, after)
                else:
                    rows = _iter_writes(result["object"]["id"], mutation.data, before, after)
                    self._note_peer_names(request.branch.nodes, result["object"]["id"], mutation.data)
                    sent = [(result["object"]["id"], field) for field in mutation.data]
                self.last_writes.add(branch, fields_before, read_fields(request.branch.nodes), sent)
                self._rows[branch] += rows
            return result

        def merge_and_record(store: SandboxStore, name: str, **options: Any) -> None:
            merge_branch(store, name, **options)
            self._rows["main"] += self._rows.pop(name, [])
            self.last_writes.merge(name)

        monkeypatch.setattr(Engine, "_run_mutation", run_and_record)
        monkeypatch.setattr(SandboxStore, "merge_branch", merge_and_record)

    def _note_peer_names(self, nodes: Mapping[str, Node], node_id: str, sent: Mapping[str, Any]) -> None:
        node = nodes[node_id]
        for field, end in node.kind.ends.items():
            if field in sent:
                for peer_id in node.peer_ids(end.slot):
                    self._peer_names[node_id, peer_id] = nodes[peer_id].read("name")

    def _convert(self, change: FieldChange) -> Row:
        old, new = self._name_peers(change.node_id, change.old), self._name_peers(change.node_id, change.new)
        return _build_row(change.action, change.node_id, change.field, old, new)

    def _name_peers(self, node_id: str | None, value: Any) -> Any:
        if not isinstance(value, dict | list):
            return value
        names = []
        for peer in value if isinstance(value, list) else [value]:
            identity = peer.get("identity", {})
            if NODE_ID in identity:  # A plan gives only the id of a peer whose key it changes.
                names.append(self._peer_names.get((node_id, identity[NODE_ID]), ""))
            else:
                names.append(identity.get("name", ""))
        return tuple(sorted(names)) or None

    async def require_same_history(self, context: Context) -> None:
        """Compare the rows. One that ``history`` shows as unconfirmed may or may not have been written."""
        async with open_history(context, ChangeFilter(), branch="main") as selected:
            changes = [change async for page in iter_pages(selected.ledger, selected.selections) for change in page]
        # A delete also lists some fields that were empty already.
        changes = [change for change in changes if change.action != "delete" or change.old not in (None, [])]
        written = Counter(self._rows["main"])
        confirmed = Counter(self._convert(change) for change in changes if change.confirmed)
        unconfirmed = Counter(self._convert(change) for change in changes if not change.confirmed)
        invented, missing = confirmed - written, written - confirmed - unconfirmed
        assert written
        assert not invented + missing, f"Only in history: {list(invented)}. Only in the sandbox: {list(missing)}."


async def require_same_history_in_export(context: Context, folder: Path) -> None:
    await export(context, folder, branch="main")
    assert await _read_csv(context, export=ExportInput(folder)) == await _read_csv(context, branch="main")
    exported = [record.to_dict() async for record in state(context, export=ExportInput(folder))]
    assert exported == [record.to_dict() async for record in state(context, branch="main")]


async def _read_csv(context: Context, **origin: Any) -> list[str]:
    async with open_history(context, ChangeFilter(), **origin) as selected:
        return "".join([chunk async for chunk in stream_csv(selected.iter_timeline())]).splitlines()


def _read_values(nodes: Mapping[str, Node]) -> Values:
    values = {}
    for node in nodes.values():
        values[node.id] = {name: node.read(name) for name in ALL_ATTRIBUTES}
        for name, end in node.kind.ends.items():
            values[node.id][name] = tuple(sorted(nodes[peer].read("name") for peer in node.peer_ids(end.slot))) or None
    return values


def _iter_writes(node_id: str, sent: Mapping[str, Any], before: Values, after: Values) -> Iterator[Row]:
    action = "update" if node_id in before else "create"
    # A request without an id was planned as a create. If it hits a node, no plan has seen the old values.
    observed = before.get(node_id, {}) if "id" in sent else {}
    for field, new in after[node_id].items():
        if field in sent:
            yield _build_row(action, node_id, field, observed.get(field), new)


def _iter_removals(before: Values, after: Values) -> Iterator[Row]:
    for node_id, fields in before.items():
        for field, old in fields.items():
            if node_id not in after:
                if old is not None:
                    yield _build_row("delete", node_id, field, old, None)
            elif field in _LINKS and old != after[node_id][field]:
                yield _build_row("unlink", node_id, field, old, after[node_id][field])


def _build_row(action: str, node_id: str | None, field: str | None, old: Any, new: Any) -> Row:
    return Row(action, node_id, field, len(old) if isinstance(old, tuple) else old, new)
