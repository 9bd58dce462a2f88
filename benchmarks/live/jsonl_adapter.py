"""A JSON Lines source adapter for infrahub-sync. It runs in that program's environment.

It uses infrahub-sync's filters and transforms, and indexes peers so that it does not slow infrahub-sync down.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from diffsync import Adapter, DiffSyncModel

# infrahub-sync is not installed in the development environment.
from infrahub_sync import DiffSyncMixin, DiffSyncModelMixin
from infrahub_sync.adapters.utils import get_value


class JsonlAdapter(DiffSyncMixin, Adapter):  # type: ignore[misc]
    """Reads one file per endpoint from the configured ``directory``."""

    type = "jsonl"

    def __init__(self, *args: Any, target: str, adapter: Any, config: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.target = target
        self.config = config
        self._directory = Path(adapter.settings["directory"])
        self._by_id: dict[tuple[str, str], str] = {}

    def model_loader(self, model_name: str, model: Any) -> None:
        """Load the objects of a kind from all of its mapping entries."""
        for entry in self.config.schema_mapping:
            if entry.name != model_name:
                continue
            path = self._directory / f"{entry.mapping}.jsonl"
            rows = [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()]
            rows = model.filter_records(records=rows, schema_mapping=entry)
            rows = model.transform_records(records=rows, schema_mapping=entry)
            for row in rows:  # Index first, because a row may refer to a later one.
                identifiers = {
                    name: value for name, value in self._map_fields(row, entry, model) if name in model._identifiers
                }
                self._by_id[model_name, str(row["id"])] = model.create_unique_id(**identifiers)
            for row in rows:
                self.add(model(local_id=str(row["id"]), **dict(self._map_fields(row, entry, model))))

    def _map_fields(self, row: dict[str, Any], entry: Any, model: Any) -> list[tuple[str, Any]]:
        """Return the mapped fields of a row, omitting nulls."""
        pairs = []
        for field in entry.fields:
            value = get_value(row, field.mapping)
            if value is None:
                continue
            if field.reference and isinstance(value, list):
                peers = (self._find_peer(field.reference, peer) for peer in value)
                value = sorted(peer for peer in peers if peer is not None)
            elif field.reference:
                value = self._find_peer(field.reference, value)
            if value is not None:
                pairs.append((field.name, value))
        return pairs

    def _find_peer(self, kind: str, reference: dict[str, Any]) -> str | None:
        return self._by_id.get((kind, str(reference["id"])))


class JsonlModel(DiffSyncModelMixin, DiffSyncModel):  # type: ignore[misc]
    """Base class of the generated source models."""
