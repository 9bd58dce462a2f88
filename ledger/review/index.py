"""A searchable index of a plan's changes. It keeps the encoded lines, and decodes only those that are displayed."""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Literal, NamedTuple, get_args

from pydantic import BaseModel, Field, ValidationError

from ledger.plan.coverage import CoverageAction, CoverageLine
from ledger.plan.describe import SecretFields, format_object, format_value
from ledger.plan.model import PlannedOperation
from ledger.plan.records import asserted_fields, get_removed_fields
from ledger.plan.saved import Resource
from ledger.review import changes
from ledger.review.lineage import describe_protection, get_protected_fields
from ledger.review.ownership import describe_conflict

Category = Literal["delete", "conflict", "protected", "update", "create", "skip", "kept"]
CATEGORIES: tuple[Category, ...] = get_args(Category)
"""The categories in review order. ``kept`` is a delete that is recorded but not executed."""

_WRITES: Mapping[Category, CoverageAction] = {"create": "create", "update": "update"}
_SECRETS = SecretFields()
_is_secret = lru_cache(maxsize=4096)(_SECRETS.is_secret)
_encode = json.JSONEncoder(ensure_ascii=False).encode
_NUMBER = re.compile(r"[0-9]+")


class FieldDiff(BaseModel):
    """The old and new value of a field as text, with secrets masked. A value that does not apply is null."""

    field: str
    old: str | None = None
    new: str | None = None
    diff: Sequence[str] = Field(default=(), description="The lines or peers that differ, shortened.")
    warning: str | None = None


class Change(BaseModel):
    """What a plan does to one object."""

    action: Category
    kind: str
    identity: dict[str, Any]
    node_id: str | None
    ordinals: Sequence[int] = Field(description="The operations on this object, the main one first.")
    outcome: str | None = Field(default=None, description="Null until the run has started.")
    reason: str | None
    fields: list[FieldDiff]
    also_sent: list[FieldDiff] = Field(description="The fields that an update sends without reporting a change.")
    conflicts: list[str]
    cascade: list[str] = Field(description="The other objects that a delete removes.")


class Entry(NamedTuple):
    """An object in the index. Its first category is its action, and its first kind is its own."""

    categories: list[Category]
    kinds: list[str]
    text: str
    operations: dict[int, bytes]
    coverage: bytes | None


def is_unchanged(coverage: bytes) -> bool:
    """Return whether a coverage line has nothing to review."""
    return coverage.startswith(b'{"action":"none"') and b'"conflicts":' not in coverage


class ChangeIndex:
    """The changes of a verified plan in review order, and the number of objects by kind and category."""

    def __init__(self, operations: Sequence[bytes], coverage: Iterable[bytes]) -> None:
        self.entries: list[Entry] = []
        self.counts: dict[str, Counter[Category]] = defaultdict(Counter)
        covered: dict[str, bytes] = {}
        for line in coverage:
            record = json.loads(line)
            if "operation_id" in record:
                covered[record["operation_id"]] = line
            elif not is_unchanged(line):
                self._add(record, {}, line)
        steps: dict[str, dict[int, bytes]] = defaultdict(dict)
        for ordinal, line in enumerate(operations):
            if b'"step":' in line and "step" in (record := json.loads(line)):
                steps[record.get("destination_id") or record["created_by"]][ordinal] = line
        for ordinal, line in enumerate(operations):
            if "step" not in (record := json.loads(line)):
                later = steps.get(record.get("destination_id") or record["operation_id"], {})
                self._add(record, {ordinal: line, **later}, covered.get(record["operation_id"]))
        self.entries.sort(key=_get_sort_key)

    def _add(self, record: Mapping[str, Any], operations: dict[int, bytes], coverage: bytes | None) -> None:
        kind, cascade, line = record["kind"], record.get("cascade", []), json.loads(coverage or "{}")
        actions: dict[str, Category] = {"none": "conflict", "delete": "delete" if cascade else "kept"}
        categories = [actions.get(record["action"]) or record["action"]]
        if "conflicts" in line and "conflict" not in categories:
            categories.append("conflict")
        if "protected" in line:
            categories.append("protected")
        kinds = [kind, *(item["kind"] for item in cascade[1:])]
        self.counts[kind].update(categories)
        for member in kinds[1:]:
            self.counts[member]["delete"] += 1
        values = {name: list(pair.values()) for name, pair in line.get("differences", {}).items()}
        values = values or (cascade[0]["values"] if cascade else asserted_fields(record))
        for step in list(operations.values())[1:]:
            values = asserted_fields(json.loads(step)) | values
        conflicts = [(item["field"], list(item.values())) for item in line.get("conflicts", ())]
        fields = [item for item in (*values.items(), *conflicts) if not _is_secret(kind, item[0])]
        members = [(item["kind"], item["identity"]) for item in cascade[1:]]
        text = f"{kind} {_encode(record['identity'])}\n{_encode([fields, members])} {line.get('reason', '')}"
        self.entries.append(Entry(categories, kinds, text.casefold(), operations, coverage))

    def search(self, text: str, kind: str | None, category: Category | Literal["write"] | None) -> list[Entry]:
        """Return the entries that pass the filters and contain every word of ``text``. Cascades count."""
        entries = [entry for entry in self.entries if kind in entry.kinds] if kind else self.entries
        if category:
            wanted = {"create", "update", "delete"} if category == "write" else {category}
            entries = [entry for entry in entries if not wanted.isdisjoint(entry.categories)]
        for word in text.casefold().split():
            entries = [entry for entry in entries if word in entry.text]
        return entries


def _get_sort_key(entry: Entry) -> tuple[int, str]:
    """Order by category, then by name, with ``port2`` before ``port10``."""
    name = _NUMBER.sub(lambda number: number[0].zfill(10), entry.text.partition("\n")[0])
    return min(map(CATEGORIES.index, entry.categories)), name


def build_change(entry: Entry) -> Change:
    """Decode an entry for display."""
    writes = [PlannedOperation.model_validate_json(line) for line in entry.operations.values()]
    line = None
    with suppress(ValidationError):  # A plan from another tool may have no coverage.
        line = CoverageLine.model_validate_json(entry.coverage or b"")
    action = entry.categories[0]
    resource = Resource(_WRITES.get(action, "skip"), next(iter(writes), None), line, writes[1:])
    sent = changes.get_other_sent_fields(resource)
    return Change(
        action=action,
        kind=resource.kind,
        identity=changes.mask_identity(resource.kind, resource.identity, _SECRETS),
        node_id=resource.destination_id,
        ordinals=list(entry.operations),
        reason=line.reason if line else None,
        fields=[] if action == "kept" else _list_fields(resource),
        also_sent=[FieldDiff(field=name, new=_format(resource, name, value)) for name, value in sent.items()],
        conflicts=[
            f"Conflict ({item.status}, {'left out' if item.is_lost else 'taken over'}): "
            f"{describe_conflict(resource, item, _SECRETS)}"
            for item in (line.conflicts if line else ())
        ],
        cascade=[format_object(item.kind, item.identity) for item in resource.cascade[1:]],
    )


def _list_fields(resource: Resource) -> list[FieldDiff]:
    if resource.cascade:
        values = get_removed_fields(resource.cascade[0])
        passwords = sorted({name for item in resource.cascade for name in item.secrets})
        return [
            *(
                FieldDiff(field=name, old=_format(resource, name, value))
                for name, value in values.items()
                if name not in resource.identity
            ),
            *(FieldDiff(field=name, warning="not restorable") for name in passwords),
        ]
    protected = get_protected_fields(resource)
    return [
        FieldDiff(
            field=item.field,
            old=_format(resource, item.field, item.observed),
            new=_format(resource, item.field, item.desired),
            diff=changes.format_change(resource, item, _SECRETS).excerpt if resource.action == "update" else (),
            warning=describe_protection(protected[item.field]) if item.field in protected else None,
        )
        for item in changes.get_field_changes(resource)
    ]


def _format(resource: Resource, field: str, value: Any) -> str | None:
    if value is changes.NOT_RECORDED:
        return None
    return format_value(changes.mask_value(resource.kind, field, value, _SECRETS), limit=None)
