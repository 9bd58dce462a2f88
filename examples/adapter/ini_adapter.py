"""A custom infrahub-sync adapter that reads INI files: an endpoint is a file, and a row is a section of it."""

from __future__ import annotations

from configparser import ConfigParser
from pathlib import Path
from typing import Any

from diffsync import Adapter, DiffSyncModel
from infrahub_sync import DiffSyncMixin, DiffSyncModelMixin


class IniModel(DiffSyncModelMixin, DiffSyncModel):  # type: ignore[misc]
    """The base class of the models, which gives them filters and transforms."""


class IniAdapter(DiffSyncMixin, Adapter):  # type: ignore[misc]
    """Loads each kind from the files that its entries name."""

    def __init__(self, target: str, adapter: Any, config: Any, **options: Any) -> None:
        super().__init__(**options)
        self.config = config
        self.directory = Path(adapter.settings["directory"])

    def model_loader(self, model_name: str, model: Any) -> None:
        for entry in self.config.schema_mapping:
            if entry.name != model_name:
                continue
            parser = ConfigParser()
            parser.read_string((self.directory / f"{entry.mapping}.ini").read_text())
            rows = [{"section": name, **parser[name]} for name in parser.sections()]
            for row in model.transform_records(model.filter_records(rows, entry), entry):
                values = {}
                for field in entry.fields:
                    if field.mapping in row:
                        text = row[field.mapping]
                        values[field.name] = text.split() if model.is_list(field.name) else text
                self.add(model(**values))
