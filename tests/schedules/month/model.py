"""The network as it really is, and what each source says about it. This imports nothing from the product."""

from __future__ import annotations

import itertools
import random
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

SITE, RACK, CABINET, DEVICE, PORT = "LabSite", "LabRack", "LabCabinet", "LabDevice", "LabPort"

FACILITIES = "facilities"
"""The source of sites, racks and cabinets."""
DEVICE_SOURCES = ("east", "west")
"""The sources of devices and ports. They refer to sites by name."""
SOURCES = (FACILITIES, *DEVICE_SOURCES)

ENDPOINTS = {SITE: "sites", RACK: "places", CABINET: "places", DEVICE: "devices", PORT: "ports"}


class Identity(NamedTuple):
    """What an object is, whatever it is called. The serial is an ordinary attribute, so the product cannot use it."""

    kind: str
    serial: str


@dataclass(eq=False)
class Item:
    """A real object.

    Attributes:
        parent: The site of a rack or a cabinet, or the device of a port. It is part of the key.
        site, backup_site: The mandatory and the optional peer of a device. It always has both, because a null leaves
            a link as it is.
        typos: The columns that are wrong in its row.
        is_hidden: Whether the source's token may not see it.
    """

    kind: str
    serial: str
    source: str
    row_id: int
    name: str
    description: str = "new"
    parent: Item | None = None
    site: Item | None = None
    backup_site: Item | None = None
    typos: dict[str, Any] = field(default_factory=dict)
    is_hidden: bool = False

    def __str__(self) -> str:
        return f"{self.kind} {self.name} ({self.serial} in {self.source})"

    @property
    def identity(self) -> Identity:
        return Identity(self.kind, self.serial)

    @property
    def values(self) -> dict[str, Any]:
        """The mapped fields besides the parent, with peers by name."""
        values: dict[str, Any] = {"name": self.name, "serial": self.serial, "description": self.description}
        values["status"] = "active"
        if self.site is not None:
            values["site"] = self.site.name
        if self.backup_site is not None:
            values["backup_site"] = self.backup_site.name
        return values

    @property
    def exported_values(self) -> dict[str, Any]:
        return self.values | self.typos

    def build_row(self) -> dict[str, Any]:
        row = {"id": self.row_id, "kind": self.kind, **self.exported_values}
        if self.parent is not None:
            row["parent"] = {"id": self.parent.row_id}
        return row


@dataclass
class Source:
    """A system of record, with the settings of its sync.

    Attributes:
        wrong_export: What it serves instead of its own rows, if anything.
    """

    name: str
    on_drift: Literal["overwrite", "keep", "hold"]
    approve_deletes: bool
    token: str = "token-0"
    wrong_export: list[Item] | None = None


class Model:
    """The objects, of which no two ever have the same key.

    Attributes:
        items: The objects that exist, parents first.
        free_names: The names that objects have given up, by endpoint.
    """

    def __init__(self, rng: random.Random) -> None:
        self._numbers = itertools.count(1)
        self.items: list[Item] = []
        self.free_names: dict[str, list[str]] = {endpoint: [] for endpoint in ENDPOINTS.values()}
        policies: list[Any] = rng.sample(["overwrite", "keep", "hold"], 3)
        rules = rng.sample([True, False, False], 3)
        self.sources = {name: Source(name, policies.pop(), rules.pop()) for name in SOURCES}

        sites = [self.add(SITE, FACILITIES) for _ in range(3)]
        for kind, site in zip((RACK, RACK, CABINET), sites, strict=True):
            self.add(kind, FACILITIES, parent=site)
        for source, site in itertools.product(DEVICE_SOURCES, sites):
            self.add_device(source, site)

    def invent(self, prefix: str) -> str:
        """Return a text that has not been used before."""
        return f"{prefix}-{next(self._numbers)}"

    def invent_row_id(self) -> int:
        return next(self._numbers)

    def build(self, kind: str, source: str, name: str | None = None, **peers: Any) -> Item:
        """Return a new object that is not part of the network."""
        name = name or self.invent(ENDPOINTS[kind].removesuffix("s"))
        return Item(kind, self.invent("serial"), source, self.invent_row_id(), name, **peers)

    def add(self, kind: str, source: str, name: str | None = None, **peers: Any) -> Item:
        item = self.build(kind, source, name, **peers)
        self.items.append(item)
        return item

    def add_device(self, source: str, site: Item | None, name: str | None = None) -> Item:
        """Add a device with one port. All such ports have the same name."""
        device = self.add(DEVICE, source, name, site=site, backup_site=site)
        self.add(PORT, source, "eth0", parent=device)
        return device

    def remove(self, item: Item) -> None:
        """Remove an object with its children."""
        for member in self.list_family(item):
            self.items.remove(member)

    def select(self, *kinds: str, source: str | None = None) -> list[Item]:
        return [item for item in self.items if item.kind in kinds and source in (None, item.source)]

    def list_family(self, item: Item) -> list[Item]:
        """Return an object and its children."""
        return [member for member in self.items if item in (member, member.parent)]

    def find(self, identity: Identity) -> Item | None:
        return next((item for item in self.items if item.identity == identity), None)

    def export(self, source: str) -> list[Item]:
        """Return the objects whose rows a source serves."""
        wrong_export = self.sources[source].wrong_export
        if wrong_export is not None:
            return wrong_export
        visible = []
        for item in self.items:
            has_hidden_parent = item.parent is not None and item.parent.is_hidden
            if item.source == source and not item.is_hidden and not has_hidden_parent:
                visible.append(item)
        return visible
