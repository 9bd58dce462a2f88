"""The network as it really is, and what each source says about it. This imports nothing from the product."""

import itertools
import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NamedTuple

SITE, RACK, CABINET, DEVICE, PORT = "LabSite", "LabRack", "LabCabinet", "LabDevice", "LabPort"
SENSOR, TAG, CABLE = "LabSensor", "LabTag", "LabCable"

FACILITIES = "facilities"
"""The source of sites, racks, cabinets and sensors."""
DEVICE_SOURCES = ("east", "west")
"""The sources of devices, ports and cables. They refer to sites by name."""
MONITORING = "monitoring"
"""A second source for some of the devices."""
ASSETS = "assets"
"""A sheet that only updates devices and ports. It has no objects of its own, and knows others only by name."""
SOURCES = (FACILITIES, *DEVICE_SOURCES, MONITORING, ASSETS)

ENDPOINTS = {SITE: "sites", RACK: "places", CABINET: "places", SENSOR: "sensors", DEVICE: "devices", PORT: "ports"}
ATTRIBUTES = ("name", "serial", "description", "status")
"""The attributes that all sources but the sheet map."""
ASSET_TAG = "asset_tag"
SHEET_FIELDS = (ASSET_TAG, "description")
"""The attributes that the sheet maps: one of its own, and one that it shares."""
ALL_ATTRIBUTES = (*ATTRIBUTES, ASSET_TAG)
PARENT_FIELDS = {RACK: "site", CABINET: "site", PORT: "device"}
TAGS = ("red", "green", "blue", "personal")
"""The peers in a device's list. Each counts as a field of its own, which is True or None. No source uses the last."""

GRACE_DAYS = 3
"""How many days after its release an object is due, in the one source that has a grace period."""

OnDrift = Literal["default", "overwrite", "keep", "hold"]
_POLICIES: list[tuple[OnDrift, ...]] = [
    ("default", "default", "keep", "hold", "overwrite"),
    ("keep", "keep", "hold", "default", "default"),
    ("hold", "hold", "default", "overwrite", "keep"),
    ("keep", "keep", "overwrite", "keep", "hold"),
    ("keep", "hold", "keep", "overwrite", "keep"),
]
"""The ``on_drift`` of each source. The even seeds take turns, and the odd seeds leave it to the default."""


class Identity(NamedTuple):
    """What an object is, whatever it is called. The product sees the serial too, but does not match by it."""

    kind: str
    serial: str


@dataclass(eq=False)
class Item:
    """A real object.

    Attributes:
        parent: The site of a rack or a cabinet, or the device of a port. It is part of the key.
        site, backup_site: The mandatory and the optional peer of a device.
        place: The rack or cabinet of a sensor, which is optional.
        typos: The columns that are wrong in its row.
        is_hidden: Whether the source's token may not see it.
        missing_column: The column that its row lacks, if any. Only the copies in an export have one.
    """

    kind: str
    serial: str
    source: str
    row_id: int
    name: str
    description: str | None = "new"
    parent: Item | None = None
    site: Item | None = None
    backup_site: Item | None = None
    place: Item | None = None
    tags: frozenset[str] = frozenset()
    typos: dict[str, Any] = field(default_factory=dict)
    is_hidden: bool = False
    missing_column: str | None = None

    def __str__(self) -> str:
        return f"{self.kind} {self.name} ({self.serial} in {self.source})"

    @property
    def identity(self) -> Identity:
        return Identity(self.kind, self.serial)

    @property
    def values(self) -> dict[str, Any]:
        """The mapped fields besides the parent, with sites by name and places by serial."""
        values: dict[str, Any] = {"name": self.name, "serial": self.serial, "description": self.description}
        values["status"] = "active"
        if self.site is not None:
            values["site"] = self.site.name
            if self.source != MONITORING:
                values["backup_site"] = self.backup_site and self.backup_site.name
            values |= {tag: tag in self.tags or None for tag in TAGS}
        if self.kind == SENSOR:
            values["place"] = self.place and self.place.serial
        return values

    @property
    def exported_values(self) -> dict[str, Any]:
        """The values in its row. A missing column has none, not even None."""
        missing = TAGS if self.missing_column == "tags" else (self.missing_column,)
        return {name: value for name, value in (self.values | self.typos).items() if name not in missing}

    def build_row(self, blank: str | None) -> dict[str, Any]:
        row = {"id": self.row_id, "kind": self.kind, **self.exported_values}
        row["description"] = self.description or blank
        if self.parent is not None:
            row["parent"] = {"id": self.parent.row_id}
        if self.place is not None:
            row["place"] = {"id": self.place.row_id}
        row["tags"] = sorted(self.tags)
        if self.missing_column is not None:
            row.pop(self.missing_column, None)
        return row


@dataclass(frozen=True)
class Cable:
    """A cable without a label. As in NetBox, it outlives its devices, and is named after the ends that it still has.

    Attributes:
        ends: The name that each of its ports had when it was plugged in.
    """

    source: str
    row_id: int
    ends: Mapping[Identity, str]

    def build_row(self, exported: list[Item]) -> dict[str, Any]:
        ports = [item for item in exported if item.identity in self.ends]
        name = " <-> ".join(self.ends[port.identity] for port in ports) or f"#{self.row_id}"
        ends = [{"id": port.row_id} for port in ports]
        return {"id": self.row_id, "kind": CABLE, "name": name, "serial": self.serial, "ends": ends}

    @property
    def serial(self) -> str:
        return f"cable-{self.row_id}"


@dataclass
class Watch:
    """The row of a device in monitoring. It has its own tags, and otherwise agrees except in its ``deviations``."""

    row_id: int
    tags: frozenset[str] = frozenset()
    deviations: dict[str, Any] = field(default_factory=dict)


class Target(NamedTuple):
    """The name of a device, with that of one of its ports if a port is meant."""

    device: str
    port: str | None = None

    def __str__(self) -> str:
        return repr(self.device) if self.port is None else f"{self.device!r} / {self.port!r}"

    @classmethod
    def of(cls, item: Item) -> Target:
        return cls(item.name) if item.parent is None else cls(item.parent.name, item.name)


@dataclass(eq=False)
class SheetRow:
    """A row of the asset sheet.

    Attributes:
        item: The object that its author had in mind. That may have another name by now, or be gone.
        target: The names that it means.
        spelling: How it writes them.
        values: Its ``SHEET_FIELDS``, with None for a blank.
    """

    item: Item
    target: Target
    spelling: Target
    values: Mapping[str, str | None]

    def __str__(self) -> str:
        return f"the row {self.spelling}"

    def omit(self, column: str) -> SheetRow:
        return replace(self, values={name: value for name, value in self.values.items() if name != column})

    def build_row(self, blank: str | None) -> dict[str, Any]:
        names = {"host": self.spelling.device, "port": self.spelling.port}
        return names | {name: value or blank for name, value in self.values.items()}


def spell(rng: random.Random, target: Target) -> Target:
    """Return one of the ways in which people and tools write some names."""
    host, port = target
    hosts = [host, host.upper(), f"{host}.corp.example", f"{host.title()}.CORP.example", f" {host} "]
    if port is None:
        return Target(rng.choice(hosts))
    return Target(rng.choice(hosts), rng.choice([port, port.upper(), port.replace("eth", "Et"), f"{port} "]))


@dataclass
class Source:
    """A system of record, with the settings of its sync.

    Attributes:
        blank: What it sends for a text that nobody has filled in.
        wrong_export: What it serves instead of its own rows, if anything.
        missing_row, missing_column: The *gap* in its export, if any. An object is missing with its children.
        sync_name: The name by which the ledger knows it.
        former_on_drift: Its earlier setting, which binds other sources until the new one is recorded.
    """

    name: str
    sync_name: str
    on_drift: OnDrift
    deletes_need_approval: bool
    prune: bool
    blank: str | None = ""
    token: str = "token-0"
    wrong_export: list[Item] | None = None
    former_on_drift: OnDrift | None = None
    has_grace_period: bool = False
    missing_row: Item | SheetRow | None = None
    missing_column: str | None = None

    @property
    def has_gap(self) -> bool:
        return self.missing_row is not None or self.missing_column is not None

    @property
    def policies(self) -> set[OnDrift]:
        """The policies by which it may bind other sources. For those, the default is ``hold``."""
        settings = (self.on_drift, self.former_on_drift or self.on_drift)
        return {"hold" if setting == "default" else setting for setting in settings}


class Model:
    """The objects. Only twins have the same key.

    Attributes:
        items: The objects that exist, parents first.
        cables: Those between the first devices. Nothing happens to them but what happens to their ports.
        free_names: The names that objects have given up, by endpoint.
        watches: The devices that monitoring has too.
        sheet: The rows of the asset sheet.
        twins: The devices that were given the name of another by mistake, each with that other one.
        with_reused_id: The devices that were given the row id of a retired one.
    """

    def __init__(self, rng: random.Random, seed: int) -> None:
        self._numbers = itertools.count(1)
        self.items: list[Item] = []
        self.free_names: dict[str, list[str]] = {endpoint: [] for endpoint in ENDPOINTS.values()}
        self.watches: dict[Item, Watch] = {}
        self.sheet: list[SheetRow] = []
        self.twins: dict[Item, Item] = {}
        self.with_reused_id: set[Item] = set()
        self.sources: dict[str, Source] = {}
        with_rule, without_prune = rng.sample([name for name in SOURCES if name != ASSETS], 2)
        for name, policy in zip(SOURCES, _POLICIES[seed % len(_POLICIES)], strict=True):
            on_drift: OnDrift = "default" if seed % 2 else policy
            self.sources[name] = Source(name, name, on_drift, name == with_rule, name != without_prune)
        pruning = [name for name in (FACILITIES, *DEVICE_SOURCES) if name != without_prune]
        self.sources[pruning[seed % len(pruning)]].has_grace_period = True

        sites = [self.add(SITE, FACILITIES) for _ in range(3)]
        for kind, site in zip((RACK, RACK, CABINET), sites, strict=True):
            self.add(SENSOR, FACILITIES, place=self.add(kind, FACILITIES, parent=site))
        east, west = DEVICE_SOURCES
        for site in sites:  # East is large enough for a mass loss.
            self.watches[self.add_device(east, site)] = Watch(self.invent_row_id())
            self.add_device(east, site).tags = frozenset(TAGS[:2])
            self.add_device(west, site).description = None
        devices = self.select(DEVICE)
        ports = [port for port in self.select(PORT) if port.parent in devices[2:6]]
        for item in [*devices[:6], *ports, self.build(DEVICE, ASSETS)]:  # The last one does not exist.
            self.add_sheet_row(rng, item)
        self.cables: list[Cable] = []
        for source in DEVICE_SOURCES:
            self._add_cables(source)

    def _add_cables(self, source: str) -> None:
        ports = self.select(PORT, source=source)
        for start in range(0, len(ports), 2):
            ends = {port.identity: f"{Target.of(port).device}:{port.name}" for port in ports[start : start + 2]}
            self.cables.append(Cable(source, len(self.cables) + 1, ends))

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

    def add_sheet_row(self, rng: random.Random, item: Item) -> SheetRow:
        """Give an object a row in the sheet, which fills in the description if the object has none."""
        values = {ASSET_TAG: self.invent("asset"), "description": None if item.description else self.invent("note")}
        row = SheetRow(item, Target.of(item), spell(rng, Target.of(item)), values)
        self.sheet.append(row)
        return row

    def remove(self, item: Item) -> None:
        """Remove an object with its children."""
        for member in self.list_family(item):
            self.items.remove(member)
            self.watches.pop(member, None)
            for sensor in self.select(SENSOR):
                if sensor.place is member:
                    sensor.place = None

    def back_up(self) -> Callable[[], None]:
        """Return a function that takes back the ordinary changes which the objects and their rows undergo meanwhile."""
        items, watches, sheet = list(self.items), dict(self.watches), list(self.sheet)
        free_names = {endpoint: list(names) for endpoint, names in self.free_names.items()}
        states = [(thing, dict(vars(thing))) for thing in [*items, *watches.values(), *sheet]]

        def restore() -> None:
            self.items, self.watches, self.sheet, self.free_names = items, watches, sheet, free_names
            for thing, state in states:
                vars(thing).update(state)

        return restore

    def select(self, *kinds: str, source: str | None = None) -> list[Item]:
        return [item for item in self.items if item.kind in kinds and source in (None, item.source)]

    def list_family(self, item: Item) -> list[Item]:
        """Return an object and its children."""
        return [member for member in self.items if item in (member, member.parent)]

    def find(self, identity: Identity) -> Item | None:
        return next((item for item in self.items if item.identity == identity), None)

    def list_sources(self, identity: Identity) -> list[str]:
        """Return the sources that have an object, whether or not they serve its row."""
        item = self.find(identity)
        if item is None:
            return []
        return [item.source, MONITORING] if item in self.watches else [item.source]

    def merge_values(self, item: Item) -> dict[str, Any]:
        """Return the values of an object, with the tags of all its sources. The sheet may fill in its description."""
        tags = self.watches[item].tags if item in self.watches else ()
        values = item.values | dict.fromkeys(tags, True)
        for row in self.sheet:
            if item.kind in (DEVICE, PORT) and row.target == Target.of(item):
                values["description"] = item.description or row.values["description"]
        return values

    def export_sheet(self) -> list[SheetRow]:
        """Return the rows that the sheet serves."""
        settings = self.sources[ASSETS]
        if settings.wrong_export is not None:
            return []
        if settings.missing_column is not None:
            return [row.omit(settings.missing_column) for row in self.sheet]
        return [row for row in self.sheet if row is not settings.missing_row]

    def export(self, source: str) -> list[Item]:
        """Return the objects whose rows a source serves."""
        settings = self.sources[source]
        if settings.wrong_export is not None:
            return settings.wrong_export
        items = self._list_visible(source)
        if settings.missing_column is not None:
            return [replace(item, missing_column=settings.missing_column) for item in items]
        if isinstance(settings.missing_row, Item):
            missing = {member.identity for member in self.list_family(settings.missing_row)}
            return [item for item in items if item.identity not in missing]
        return items

    def _list_visible(self, source: str) -> list[Item]:
        if source == MONITORING:
            return [
                replace(item, source=source, row_id=watch.row_id, tags=watch.tags, typos={}, **watch.deviations)
                for item, watch in self.watches.items()
            ]
        visible = []
        for item in self.items:
            has_hidden_parent = item.parent is not None and item.parent.is_hidden
            if item.source == source and not item.is_hidden and not has_hidden_parent:
                visible.append(item)
        return visible
