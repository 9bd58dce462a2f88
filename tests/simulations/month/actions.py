"""What can happen on a day. An action returns what it has done, or None if it is not possible now."""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from consumers.writer.settings import Failpoint
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.simulations.month.database import STATEMENTS_OF_A_PASS, Outage
from tests.simulations.month.delivery import Delivery
from tests.simulations.month.history import History
from tests.simulations.month.model import (
    ASSET_TAG,
    ASSETS,
    CABINET,
    DEVICE,
    DEVICE_SOURCES,
    ENDPOINTS,
    FACILITIES,
    MONITORING,
    PORT,
    RACK,
    SENSOR,
    SHEET_FIELDS,
    SITE,
    TAGS,
    Item,
    Model,
    SheetRow,
    Target,
    Watch,
    spell,
)
from tests.simulations.month.nodes import HAND_MADE, Node, find_pinned
from tests.simulations.month.servers import Servers

_MIN_OBJECTS = 2

DENIED_DELETES = FaultRule(answer=FaultAnswer.PERMISSION_DENIED, action="Delete", contains="Lab", count=None)
_REFUSED_VALUES = FaultRule(answer=FaultAnswer.INVALID_VALUE, contains='{"value": "forbidden', count=None)
"""It refuses to store such a description. The text of a Proposed Change may still quote one."""


class Event(NamedTuple):
    """What has happened.

    Attributes:
        other_source: A second source that needs a pass.
        needs_review: Whether the person must review the pass before anything else happens.
        rival: The source whose blanks could erase what a gap leaves out. It runs before the gap ends.
    """

    description: str
    other_source: str | None = None
    needs_review: bool = False
    rival: str | None = None


@dataclass
class Scene:
    """What an action can change. It happens in one ``source``.

    Attributes:
        leaving: The ids of the nodes whose rename or delete the ledger knows of, but has not applied.
    """

    rng: random.Random
    model: Model
    servers: Servers
    delivery: Delivery
    history: History
    source: str
    leaving: set[str]

    def pick(self, *kinds: str) -> Item | None:
        """Return one of the source's objects, by default of any kind."""
        twins = {*self.model.twins, *self.model.twins.values()}  # They stay as they are until they are corrected.
        items = self.model.select(*kinds or ENDPOINTS, source=self.source)
        return self.pick_from([item for item in items if twins.isdisjoint([item, item.parent])])

    def pick_for_new_key(self, *kinds: str) -> Item | None:
        """Return an object that may change its key or its source.

        Two sources can tell only by the key that they mean the same object, so both must have found its node first.
        """
        item = self.pick(*kinds)
        if item is None or ((item in self.model.watches or self.is_pinned(item)) and not self.find_synced_node(item)):
            return None
        return item

    def find_synced_node(self, item: Item) -> Node | None:
        """Return the node of an object if it has the object's name, and all its sources have seen it there."""
        for node in self.servers.read_nodes().values():
            if (node.identity, node.name) == (item.identity, item.name) and not item.typos:
                is_synced = self.history.list_sources_that_need(node) == self.model.list_sources(item.identity)
                return node if is_synced else None
        return None

    def is_mistakable(self, name: str, source: str, item: Item | None = None) -> bool:
        """Return whether a source would find a name on another source's object, with no sign that it is outdated.

        Its row would look like a second opinion on that object. This is one of the documented limits.
        """
        served = {row.identity for row in self.model.export(source)}
        for node in self.servers.read_nodes().values():
            if node.name == name and self.model.find(node.identity) not in (None, item):
                is_own = node.identity in served and source in self.history.list_sources_that_have(node)
                if not is_own and node.id not in self.leaving:
                    return True
        return False

    def is_pinned(self, item: Item) -> bool:
        """Return whether a hand-made object keeps an object's node for good, so that nothing can replace it."""
        nodes = self.servers.read_nodes()
        return any(nodes[node_id].identity == item.identity for node_id in find_pinned(nodes))

    def edit(self, node: Node, field: str, value: Any) -> Event:
        self.history.note_edit(node, field, value)
        self.servers.edit(node, field, value)
        return Event(f"somebody sets the {field} of {node} to {value}")

    def create(self, kind: str, fields: dict[str, Any]) -> None:
        node_id = self.servers.infrahub.store.create(kind, fields)
        self.history.note_hand_made(self.servers.read_nodes()[node_id])

    def pick_from(self, items: Sequence[Item]) -> Item | None:
        return self.rng.choice(items) if items else None

    def pick_row(self) -> SheetRow:
        return self.rng.choice(self.model.sheet)

    def pick_unlisted(self) -> Item | None:
        """Return a device or a port whose name is not in the sheet."""
        listed = {row.target for row in self.model.sheet}
        return self.pick_from([item for item in self.model.select(DEVICE, PORT) if Target.of(item) not in listed])

    def pick_site(self) -> Item:
        return self.rng.choice(self.model.select(SITE))

    def pick_node(self, *kinds: str) -> Node | None:
        """Return the node of one of the source's objects."""
        identities = {item.identity for item in self.model.select(*kinds or ENDPOINTS, source=self.source)}
        nodes = [node for node in self.servers.read_nodes().values() if node.identity in identities]
        return self.rng.choice(nodes) if nodes else None

    def pick_name(self, kind: str) -> str:
        """Return a name that another object has given up, if there is one, or else a new one."""
        free_names = self.model.free_names[ENDPOINTS[kind]]
        if free_names and not self.is_mistakable(free_names[-1], self.source) and self.rng.random() < 0.7:
            return free_names.pop()
        return self.model.invent(ENDPOINTS[kind].removesuffix("s"))

    def release_name(self, item: Item) -> None:
        if item.kind != PORT:  # The names of ports are unique only within a device.
            self.model.free_names[ENDPOINTS[item.kind]].append(item.name)


Action = Callable[[Scene], Event | None]


# Ordinary changes


def describe(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    item.description = scene.model.invent("text")
    return Event(f"{item} is described as {item.description}")


def add(scene: Scene) -> Event | None:
    if scene.source == MONITORING:
        return None
    if scene.source != FACILITIES:
        item = scene.model.add_device(scene.source, scene.pick_site(), scene.pick_name(DEVICE))
    elif scene.rng.random() < 0.4:
        item = scene.model.add(SITE, FACILITIES, scene.pick_name(SITE))
    else:
        item = scene.model.add(RACK, FACILITIES, scene.pick_name(RACK), parent=scene.pick_site())
    if scene.rng.random() < 0.3:
        item.description = None
    return Event(f"{item} is added")


def retire(scene: Scene) -> Event | None:
    item = scene.pick_for_new_key()
    if item is None or (item.parent is None and len(scene.model.select(item.kind, source=item.source)) <= _MIN_OBJECTS):
        return None
    if any(item in (device.site, device.backup_site) for device in scene.model.select(DEVICE)):
        return None
    scene.model.remove(item)
    if not scene.is_pinned(item):
        scene.release_name(item)
    return Event(f"{item} is retired")


def relocate(scene: Scene) -> Event | None:
    item, site = scene.pick(DEVICE, RACK, CABINET), scene.pick_site()
    if item is None:
        return None
    field = scene.rng.choice(["site", "backup_site"]) if item.kind == DEVICE else "parent"
    setattr(item, field, site)
    return Event(f"the {field} of {item} becomes {site.name}")


def set_null(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    field = scene.rng.choice(["description", "backup_site"]) if item.kind == DEVICE else "description"
    setattr(item, field, None)
    return Event(f"the {field} of {item} becomes null")


def change_blank(scene: Scene) -> Event:
    source = scene.model.sources[scene.source]
    source.blank = scene.rng.choice([blank for blank in ("", " ", None) if blank != source.blank])
    return Event(f"{scene.source} now sends {source.blank!r} for no text")


def change_peer_list(scene: Scene) -> Event | None:
    is_monitoring = scene.source == MONITORING
    device = scene.pick_from(list(scene.model.watches)) if is_monitoring else scene.pick(DEVICE)
    if device is None:
        return None
    row = scene.model.watches[device] if is_monitoring else device
    row.tags ^= set(scene.rng.sample(TAGS[:-1], scene.rng.randint(1, 2)))
    return Event(f"{scene.source} gives {device} the tags {sorted(row.tags)}")


# Objects in two sources


def share_device(scene: Scene) -> Event | None:
    device = scene.pick(DEVICE)
    if device is None or device in scene.model.watches or not scene.find_synced_node(device):
        return None
    scene.model.watches[device] = Watch(scene.model.invent_row_id())
    return Event(f"monitoring gets {device} too", other_source=MONITORING)


def unshare_device(scene: Scene) -> Event | None:
    if scene.source != MONITORING or len(scene.model.watches) <= _MIN_OBJECTS:
        return None
    device = scene.rng.choice(list(scene.model.watches))
    del scene.model.watches[device]
    scene.history.note_departure(device, MONITORING)
    return Event(f"monitoring drops {device}")


def disagree(scene: Scene) -> Event | None:
    device = scene.pick_from(list(scene.model.watches))
    if scene.source != MONITORING or device is None:
        return None
    description = scene.rng.choice([None, scene.model.invent("outdated")])
    scene.model.watches[device].deviations["description"] = description
    return Event(f"monitoring describes {device} as {description}")


# Identity


def rename(scene: Scene) -> Event | None:
    item = scene.pick_for_new_key()
    if item is None:
        return None
    name = scene.pick_name(item.kind)
    event = Event(f"{item} is renamed to {name}")
    scene.release_name(item)
    item.name = name
    return event


def swap_names(scene: Scene) -> Event | None:
    first, second = scene.pick_for_new_key(DEVICE), scene.pick_for_new_key(DEVICE)
    if first is None or second is None or first is second:
        return None
    event = Event(f"{first} and {second} swap their names")
    first.name, second.name = second.name, first.name
    return event


def replace_device(scene: Scene) -> Event | None:
    """Replace a device. Its name goes to a new device or to a spare, and the old one may be kept under another."""
    old, spare = scene.pick_for_new_key(DEVICE), scene.pick_for_new_key(DEVICE)
    if old is None or spare is None or scene.is_pinned(old):
        return None
    name, description = old.name, f"{old} is replaced"
    if spare is old or len(scene.model.select(DEVICE, source=scene.source)) <= _MIN_OBJECTS or scene.rng.random() < 0.5:
        description += f" by the new {scene.model.add_device(scene.source, old.site, name)}"
    else:
        description += f" by the spare {spare}"
        scene.release_name(spare)
        spare.name = name
    if scene.rng.random() < 0.6:
        scene.model.remove(old)
        return Event(description)
    old.name = scene.model.invent("device")
    return Event(f"{description}, and stays as {old.name}")


def change_kind(scene: Scene) -> Event | None:
    item = scene.pick(RACK, CABINET)
    if item is None or scene.is_pinned(item):
        return None
    event = Event(f"{item} changes its kind")
    item.kind = CABINET if item.kind == RACK else RACK
    return event


def move_to_other_source(scene: Scene) -> Event | None:
    device = scene.pick_for_new_key(DEVICE)
    if device is None or len(scene.model.select(DEVICE, source=scene.source)) <= _MIN_OBJECTS:
        return None
    [other] = set(DEVICE_SOURCES) - {scene.source}
    if scene.is_mistakable(device.name, other, device):
        return None
    event = Event(f"{device} moves to {other}", other_source=other)
    for item in scene.model.list_family(device):
        scene.history.note_departure(item, scene.source)
        item.source, item.row_id, item.is_hidden = other, scene.model.invent_row_id(), False
    return event


def rebuild_source(scene: Scene) -> Event | None:
    """Give each device the row id of the next. Only a source whose rows all have their nodes can tell this apart."""
    devices = scene.model.select(DEVICE, source=scene.source)
    names = {node.identity: node.name for node in scene.servers.read_nodes().values()}
    exported = scene.model.export(scene.source)
    if not devices or any(
        item not in exported or item.typos or names.get(item.identity) != item.name for item in devices
    ):
        return None
    row_ids = [device.row_id for device in devices]
    for device, row_id in zip(devices, [*row_ids[1:], row_ids[0]], strict=True):
        device.row_id = row_id
    scene.history.note_rebuild(scene.source, scene.servers.read_nodes())
    return Event(f"{scene.source} is rebuilt, and its devices exchange their row ids", needs_review=True)


def avoid_mistakable_names(scene: Scene) -> Event | None:
    """Rename the new devices that have waited for a name, if the ledger has lost the sign that it is outdated."""
    nodes, model = scene.servers.read_nodes().values(), scene.model
    synced = {node.identity for node in nodes if scene.source in scene.history.list_sources_that_have(node)}
    foreign_names = {node.name for node in nodes if scene.source not in model.list_sources(node.identity)}
    renamed = []
    for device in model.select(DEVICE, source=scene.source):
        is_waiting = device.identity not in synced and device.name in foreign_names
        if is_waiting and scene.is_mistakable(device.name, scene.source, device):
            device.name = model.invent("device")
            renamed.append(str(device))
    return Event(f"a mistakable name is avoided for {', '.join(renamed)}") if renamed else None


# The asset sheet. Its rows stay as they are while objects are renamed and retired, until somebody updates them.


def add_row(scene: Scene) -> Event | None:
    item = scene.pick_unlisted()
    if item is None:
        return None
    return Event(f"{scene.model.add_sheet_row(scene.rng, item)} is added to the sheet")


def add_duplicate_row(scene: Scene) -> Event | None:
    item = scene.pick_from([row.item for row in scene.model.sheet if row.target == Target.of(row.item)])
    if item is None:
        return None
    return Event(f"{scene.model.add_sheet_row(scene.rng, item)} is added to the sheet a second time")


def remove_row(scene: Scene) -> Event | None:
    if len(scene.model.sheet) <= _MIN_OBJECTS:
        return None
    row = scene.pick_row()
    scene.model.sheet.remove(row)
    return Event(f"{row} leaves the sheet")


def fill_in(scene: Scene) -> Event:
    """Give a row a new value. A description may be the one that the object's own source has."""
    row, field = scene.pick_row(), scene.rng.choice(SHEET_FIELDS)
    value = scene.model.invent("asset" if field == ASSET_TAG else "note")
    description = row.item.description
    if field != ASSET_TAG and description and not description.startswith("forbidden") and scene.rng.random() < 0.5:
        value = description
    row.values = {**row.values, field: value}
    return Event(f"{row} gets the {field} {value}")


def blank_out(scene: Scene) -> Event | None:
    row, field = scene.pick_row(), scene.rng.choice(SHEET_FIELDS)
    if row.values[field] is None:
        return None
    row.values = {**row.values, field: None}
    return Event(f"the {field} of {row} becomes blank")


def update_names(scene: Scene) -> Event:
    """Give a row the present names of its object in any spelling. Prefer a row that lags."""
    lagging = [row for row in scene.model.sheet if row.target != Target.of(row.item)]
    row = scene.rng.choice(lagging or scene.model.sheet)
    description = f"{row} becomes"
    row.target = Target.of(row.item)
    row.spelling = spell(scene.rng, row.target)
    return Event(f"{description} {row.spelling}")


def edit_enriched_field(scene: Scene) -> Event | None:
    nodes = list(scene.history.sheet.match(scene.servers.read_nodes()).certain.values())
    if not nodes:
        return None
    return scene.edit(scene.rng.choice(nodes), scene.rng.choice(SHEET_FIELDS), scene.model.invent("manual"))


def add_blank_row(scene: Scene) -> Event | None:
    """Give a blank row to an object whose tag somebody has typed into Infrahub, so that no source owns it."""
    item = scene.pick_unlisted()
    node = scene.find_synced_node(item) if item else None
    if item is None or node is None:
        return None
    edit = scene.edit(node, ASSET_TAG, scene.model.invent("manual"))
    row = scene.model.add_sheet_row(scene.rng, item)
    row.values = dict.fromkeys(SHEET_FIELDS)
    return Event(f"{edit.description}, and {row} is added to the sheet with blanks")


def _correct_sheet(model: Model) -> list[str]:
    """Remove duplicate rows, and descriptions that are not those of an object without one. Rows that lag stay."""
    undescribed = {Target.of(item) for item in model.select(DEVICE, PORT) if item.description is None}
    corrections = []
    for row in list(model.sheet):
        is_lagging = row.target != Target.of(row.item)  # It may not describe the object that has its name now.
        if any(other.target == row.target for other in model.sheet if other is not row):
            model.sheet.remove(row)
            corrections.append(f"the duplicate {row.spelling}")
        elif row.values["description"] and (is_lagging or row.target not in undescribed):
            row.values = {**row.values, "description": None}
            corrections.append(f"the description of {row.spelling}")
    return corrections


# Mistakes


def spoil_row(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    typos: list[dict[str, Any]] = [{"status": "NULL"}, {"name": None}]
    if item.kind == DEVICE:
        typos += [{"site": "nowhere"}, {"backup_site": "nowhere"}]
    item.typos = scene.rng.choice(typos)
    return Event(f"the row of {item} gets {item.typos}")


def add_twin(scene: Scene) -> Event | None:
    """Add a device with the name of another, and with a port that the other lacks."""
    original = scene.pick(DEVICE)
    if original is None or not scene.find_synced_node(original):
        return None
    twin = scene.model.add_device(scene.source, scene.pick_site(), original.name)
    scene.model.add(PORT, scene.source, "eth9", parent=twin)
    scene.model.twins[twin] = original
    return Event(f"{twin} is added as a twin of {original}")


def refuse_value(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    item.description = scene.model.invent("forbidden")
    scene.servers.infrahub.faults.add(_REFUSED_VALUES, first=True)  # A lost response must not store the value.
    return Event(f"{item} is described as {item.description}, which Infrahub refuses")


def change_token(scene: Scene) -> Event:
    scene.model.sources[scene.source].token = scene.model.invent("token")
    hidden = scene.pick() if scene.rng.random() < 0.7 else None
    if hidden is None:
        return Event(f"{scene.source} gets a new token")
    hidden.is_hidden = True
    return Event(f"{scene.source} gets a new token, which cannot see {hidden}")


def export_wrong_data(scene: Scene) -> Event:
    model = scene.model
    if scene.source not in DEVICE_SOURCES or scene.rng.random() < 0.5:
        model.sources[scene.source].wrong_export = []
        return Event(f"{scene.source} exports nothing")
    devices = [model.build(DEVICE, scene.source, site=scene.pick_site()) for _ in range(3)]
    ports = [model.build(PORT, scene.source, "eth0", parent=device) for device in devices]
    model.sources[scene.source].wrong_export = [*devices, *ports]
    return Event(f"{scene.source} exports the devices of a lab")


def correct_source(scene: Scene) -> Event | None:
    """Correct everything that is wrong with a source."""
    source, items = scene.model.sources[scene.source], scene.model.select(*ENDPOINTS, source=scene.source)
    corrections = []
    if source.wrong_export is not None:
        source.wrong_export = None
        corrections.append("its export")
    if any(item.is_hidden for item in items):
        source.token = scene.model.invent("token")
        corrections.append("its token")
    for item in items:
        if item.typos or (item.description or "").startswith("forbidden"):
            item.description = scene.model.invent("text")
            corrections.append(str(item))
        item.typos, item.is_hidden = {}, False
        if scene.model.twins.pop(item, None):
            item.name = scene.model.invent("device")
            corrections.append(f"the name of {item}")
    for device, watch in scene.model.watches.items():
        if scene.source == MONITORING and watch.deviations:
            watch.deviations = {}
            corrections.append(str(device))
    if scene.source == ASSETS:
        corrections += _correct_sheet(scene.model)
    return Event(f"{scene.source} corrects {', '.join(corrections)}") if corrections else None


def deny_deletes(scene: Scene) -> Event | None:
    event = retire(scene)
    if event is None:
        return None
    scene.servers.infrahub.faults.add(DENIED_DELETES)
    return Event(f"{event.description}, but Infrahub denies deletes")


def _change_something(scene: Scene) -> Event | None:
    if scene.source == ASSETS:
        return fill_in(scene)
    return scene.rng.choice([add, describe, rename, retire])(scene)


def lose_response(scene: Scene) -> Event | None:
    event = _change_something(scene)
    if event is None:
        return None
    is_written = scene.rng.random() < 0.7
    scene.servers.infrahub.faults.add(FaultRule(answer=FaultAnswer.DROP, write=is_written, contains="Lab"))
    return Event(f"{event.description}, and the next {'response' if is_written else 'request'} is lost")


def allow_writes(scene: Scene) -> Event | None:
    if not scene.servers.infrahub.faults.active():
        return None
    scene.servers.infrahub.faults.clear()
    return Event("Infrahub accepts every write again")


# Gaps. Nothing else happens to a source until ``Month.end_gap``.


def miss_row(scene: Scene) -> Event | None:
    """Leave out one row, unless the source's settings say that it prunes such an object at once and unasked."""
    settings = scene.model.sources[scene.source]
    if scene.source == ASSETS:
        row = settings.missing_row = _pick_described_row(scene)
        return Event(f"{row} is missing", rival=_find_source(row.item))
    prefers_shared = scene.source == MONITORING or scene.rng.random() < 0.6
    item = _pick_shared(scene) if prefers_shared else scene.pick(DEVICE, PORT)
    is_careful = settings.deletes_need_approval or settings.has_grace_period or not settings.prune
    if item is None or not scene.find_synced_node(item) or not (is_careful or scene.source == MONITORING):
        return None
    if {item, item.parent} & {*scene.model.twins.values()}:  # Its twin would take its node.
        return None
    settings.missing_row = item
    return Event(f"{scene.source} misses the row of {item}", rival=_find_rival(scene.source, item))


def miss_column(scene: Scene) -> Event:
    """Leave out an optional column in all rows."""
    if scene.source == ASSETS:
        column, rival = scene.rng.choice(SHEET_FIELDS), _find_source(_pick_described_row(scene).item)
    elif scene.source == FACILITIES:
        column, rival = "description", None
    else:
        columns = ["description", "tags"] if scene.source == MONITORING else ["description", "tags", "backup_site"]
        column, rival = scene.rng.choice(columns), _find_rival(scene.source, _pick_shared(scene))
    scene.model.sources[scene.source].missing_column = column
    return Event(f"{scene.source} misses the column {column}", rival=rival)


def fill_gap(scene: Scene) -> Event:
    """Let the missing row or column come back, half of the time with blanks."""
    model, settings = scene.model, scene.model.sources[scene.source]
    row, column = settings.missing_row, settings.missing_column
    settings.missing_row = settings.missing_column = None
    event = Event(f"the export of {scene.source} is whole again")
    if scene.rng.random() < 0.5:
        return event
    if scene.source == ASSETS:
        row = row if isinstance(row, SheetRow) else _pick_described_row(scene)
        row.values = {**row.values, **dict.fromkeys([column] if column else SHEET_FIELDS)}
        return Event(f"{event.description}, with blanks in {row}")
    item = row if isinstance(row, Item) else _pick_shared(scene) or scene.pick()
    if item is None:
        return event
    if scene.source == MONITORING:
        model.watches[item].tags = frozenset()
    else:
        item.description, item.backup_site, item.tags = None, None, frozenset()
    return Event(f"{event.description}, with blanks for {item}")


def _pick_described_row(scene: Scene) -> SheetRow:
    """Return a row of the sheet. Prefer one that has a description for an object whose own source has a blank."""
    described = [row for row in scene.model.sheet if row.values["description"] and row.item.description is None]
    existing = [row for row in described if row.item in scene.model.items]
    return scene.rng.choice(existing or scene.model.sheet)


def _pick_shared(scene: Scene) -> Item | None:
    return scene.pick_from([device for device in scene.model.watches if scene.source in (device.source, MONITORING)])


def _find_source(item: Item) -> str | None:
    return item.source if item.source in DEVICE_SOURCES else None


def _find_rival(source: str, device: Item | None) -> str | None:
    if source != MONITORING:
        return MONITORING
    return None if device is None else device.source


# Manual edits and crashes


def edit_by_hand(scene: Scene) -> Event | None:
    node = scene.pick_node()
    if node is None:
        return None
    field = scene.rng.choice(["description", "description", "name"])
    return scene.edit(node, field, scene.model.invent("manual"))


def annotate_by_hand(scene: Scene) -> Event | None:
    """Type an asset tag, which the object's own source does not map."""
    node = scene.pick_node()
    if node is None:
        return None
    return scene.edit(node, ASSET_TAG, scene.model.invent("manual"))


def retire_edited_object(scene: Scene) -> Event | None:
    """Retire an object, after somebody has entered a value or a tag in it or in one of its children."""
    identities = {item.identity for item in scene.model.items}
    event = retire(scene)
    retired = identities - {item.identity for item in scene.model.items}
    nodes = [node for node in scene.servers.read_nodes().values() if node.identity in retired]
    if event is None or not nodes:
        return event
    node = scene.rng.choice(nodes)
    field = scene.rng.choice([name for name in (ASSET_TAG, "description", TAGS[-1]) if name in node.values])
    edit = scene.edit(node, field, True if field in TAGS else scene.model.invent("manual"))
    return Event(f"{edit.description}, and {event.description}")


def link_by_hand(scene: Scene) -> Event | None:
    node = scene.pick_node(DEVICE)
    if node is None:
        return None
    tag = scene.rng.choice([TAGS[-1], *(tag for tag in TAGS if node.values[tag])])
    return scene.edit(node, tag, None if node.values[tag] else True)


def create_by_hand(scene: Scene) -> Event | None:
    """Add a port to a device, or a sensor to a place. That object may leave its source at once."""
    item = scene.pick(DEVICE, RACK, CABINET)
    node = scene.find_synced_node(item) if item else None
    if item is None or node is None:
        return None
    kind, field = (PORT, "device") if node.kind == DEVICE else (SENSOR, "place")
    name = scene.model.invent(HAND_MADE)
    scene.create(kind, {"name": name, "serial": name, field: node.id})
    if scene.rng.random() < 0.5:
        return Event(f"somebody adds {kind} {name} to {node}")
    scene.model.remove(item)
    return Event(f"somebody adds {kind} {name} to {node}, which is retired")


def delete_by_hand(scene: Scene) -> Event | None:
    node = scene.pick_node(DEVICE, PORT, RACK, CABINET)
    if node is None:
        return None
    scene.servers.infrahub.store.delete(node.id)
    return Event(f"somebody deletes {node}")


def crash(scene: Scene) -> Event:
    failpoint = scene.rng.choice(scene.delivery.failpoints)
    scene.delivery.crash_at(failpoint)
    return Event(f"the worker will crash {failpoint}")


def lose_database(scene: Scene) -> Event | None:
    """Take the database away before the next pass starts, while it plans, or while it writes. It may return at once."""
    event = _change_something(scene)
    if event is None:
        return None
    rng = scene.rng
    starts: list[int | Failpoint] = [0, rng.randrange(STATEMENTS_OF_A_PASS), rng.choice(scene.delivery.failpoints)]
    [start] = rng.choices(starts, [1, 3, 3])
    scene.delivery.outage = Outage(start, length=rng.choice([1, 1, 3, None]), loses_answer=rng.random() < 0.3)
    return Event(f"{event.description}, and the database will be away {scene.delivery.outage}")


WEIGHTS: dict[Action, int] = {
    describe: 3,
    add: 4,
    retire: 5,
    relocate: 3,
    set_null: 4,
    change_blank: 2,
    change_peer_list: 4,
    share_device: 3,
    unshare_device: 2,
    disagree: 4,
    rename: 4,
    swap_names: 2,
    replace_device: 5,
    change_kind: 5,
    move_to_other_source: 4,
    rebuild_source: 2,
    spoil_row: 3,
    add_twin: 2,
    refuse_value: 3,
    change_token: 2,
    export_wrong_data: 2,
    miss_row: 5,
    miss_column: 3,
    correct_source: 12,
    deny_deletes: 2,
    lose_response: 4,
    allow_writes: 4,
    annotate_by_hand: 2,
    retire_edited_object: 3,
    link_by_hand: 4,
    create_by_hand: 3,
    edit_by_hand: 4,
    delete_by_hand: 1,
    crash: 3,
    lose_database: 5,
}
SHEET_WEIGHTS: dict[Action, int] = {
    add_row: 3,
    add_blank_row: 5,
    add_duplicate_row: 3,
    remove_row: 2,
    fill_in: 8,
    blank_out: 6,
    update_names: 3,
    edit_enriched_field: 4,
    change_blank: 1,
    export_wrong_data: 1,
    miss_row: 3,
    miss_column: 3,
    correct_source: 4,
    lose_response: 1,
    allow_writes: 1,
    crash: 1,
    lose_database: 1,
}


def act(scene: Scene) -> tuple[str, Event]:
    """Take a random action that is possible, and return its name too."""
    weights = SHEET_WEIGHTS if scene.source == ASSETS else WEIGHTS
    while True:
        [action] = scene.rng.choices(list(weights), list(weights.values()))
        if event := action(scene):
            return action.__name__, event
