"""Comparison of source and destination with diffsync.

Each kind gets a DiffSync model. An object's unique id is its handle: its node id or, for a new object, the canonical
JSON of its identity, so different identities never collide (FF09). Attributes are compared as canonical JSON too, so 1,
1.0 and true differ (FF16). Only fields that both sides have are compared.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from diffsync import Adapter, DiffSyncModel
from diffsync.enum import DiffSyncFlags
from diffsync.helpers import DiffSyncDiffer

_Objects = Mapping[str, Mapping[str, str]]
Change = Literal["create", "update", "delete", "none"]

BATCH_SIZE = 2_000
"""The number of objects per diff. diffsync needs about 2 kB for each."""


class ComparedObject(DiffSyncModel):
    """An object prepared for comparison. Each kind has a subclass."""

    _identifiers = ("handle",)
    _attributes = ("fields",)

    handle: str
    fields: dict[str, str]

    def get_unique_id(self) -> str:
        """Return the object's handle."""
        return self.handle

    def get_shortname(self) -> str:
        """Return the key of the object's diff element."""
        return self.handle

    def get_identifiers(self) -> dict[str, Any]:
        """Return the handle without the cost of dumping the model."""
        return {"handle": self.handle}

    def get_attrs(self) -> dict[str, Any]:
        """Return only the fields that the object has, so that absent fields are not compared."""
        return self.fields


@dataclass(frozen=True, slots=True)
class ObjectDiff:
    """The change to one object and, for an update, the fields that differ."""

    kind: str
    handle: str
    change: Change
    fields: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Side:
    """The objects of one side, as ``{kind: {handle: {field: canonical JSON}}}``."""

    name: str
    objects: Mapping[str, Mapping[str, Mapping[str, str]]]


def compare(
    source: Side,
    destination: Side,
    *,
    kinds: Iterable[str],
    flags: DiffSyncFlags,
    progress: Callable[[int, int], None] | None = None,
) -> list[ObjectDiff]:
    """Return one diff for each handle on either side, including unchanged ones (H11), in no particular order.

    Args:
        source: The desired objects.
        destination: The observed objects.
        kinds: The kinds to compare.
        flags: diffsync flags. Objects that a flag hides are omitted.
        progress: Called with the number of objects compared and the total.
    """
    models = {kind: _build_model(kind) for kind in kinds}
    diffs: list[ObjectDiff] = []
    pending: list[tuple[str, str]] = []
    for kind in models:
        desired, observed = source.objects.get(kind, {}), destination.objects.get(kind, {})
        equal = _find_unchanged(desired, observed)
        diffs += [ObjectDiff(kind, handle, "none", ()) for handle in equal]
        pending += [(kind, handle) for handle in {**desired, **observed} if handle not in equal]
    for start in range(0, len(pending), BATCH_SIZE):
        batch = pending[start : start + BATCH_SIZE]
        differ = DiffSyncDiffer(
            _build_adapter(source, models, batch), _build_adapter(destination, models, batch), flags
        )
        diffs += map(_convert_element, differ.calculate_diffs().get_children())
        if progress is not None:
            progress(start + len(batch), len(pending))
    return diffs


def _convert_element(element: Any) -> ObjectDiff:
    change: Change = element.action or "none"
    differing = element.get_attrs_diffs().get("+", {}) if change == "update" else {}
    return ObjectDiff(kind=element.type, handle=element.keys["handle"], change=change, fields=tuple(sorted(differing)))


def _build_model(kind: str) -> type[ComparedObject]:
    return type(kind, (ComparedObject,), {"_modelname": kind, "__module__": __name__})


def _find_unchanged(desired: _Objects, observed: _Objects) -> set[str]:
    """Return the handles whose common fields are all equal.

    Most objects are unchanged in a typical run, and building diffsync models for them would dominate planning time.
    """
    return {
        handle
        for handle, fields in desired.items()
        if (current := observed.get(handle)) is not None
        and all(current.get(name, text) == text for name, text in fields.items())
    }


def _build_adapter(side: Side, models: Mapping[str, type[ComparedObject]], batch: Iterable[tuple[str, str]]) -> Adapter:
    adapter_class = type("ComparedSide", (Adapter,), {"top_level": list(models), **models})
    adapter: Adapter = adapter_class(name=side.name)
    for kind, handle in batch:
        fields = side.objects.get(kind, {}).get(handle)
        if fields is not None:
            adapter.add(models[kind](handle=handle, fields=dict(fields)))
    return adapter
