"""What can happen on a day. An action returns what it has done, or None if it is not possible now."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.schedules.month.checks import Edit
from tests.schedules.month.delivery import Delivery
from tests.schedules.month.model import (
    CABINET,
    DEVICE,
    DEVICE_SOURCES,
    ENDPOINTS,
    FACILITIES,
    PORT,
    RACK,
    SITE,
    Item,
    Model,
)
from tests.schedules.month.servers import Node, Servers

_MIN_OBJECTS = 2


class Event(NamedTuple):
    """What has happened.

    Attributes:
        other_source: A second source that needs a pass.
        needs_review: Whether the person must review the pass before anything else happens.
    """

    description: str
    other_source: str | None = None
    needs_review: bool = False


@dataclass
class Scene:
    """What an action can change. It happens in one ``source``."""

    rng: random.Random
    model: Model
    servers: Servers
    delivery: Delivery
    edits: list[Edit]
    source: str

    def pick(self, *kinds: str) -> Item | None:
        """Return one of the source's objects, by default of any kind."""
        return self.pick_from(self.model.select(*kinds or ENDPOINTS, source=self.source))

    def pick_from(self, items: Sequence[Item]) -> Item | None:
        return self.rng.choice(items) if items else None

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
        if free_names and self.rng.random() < 0.7:
            return free_names.pop()
        return self.model.invent(ENDPOINTS[kind].removesuffix("s"))

    def release_name(self, item: Item) -> None:
        if item.kind != PORT:  # The names of ports are unique only within a device.
            self.model.free_names[ENDPOINTS[item.kind]].append(item.name)


# Ordinary changes


def describe(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    item.description = scene.model.invent("text")
    return Event(f"{item} is described as {item.description}")


def add(scene: Scene) -> Event:
    if scene.source != FACILITIES:
        item = scene.model.add_device(scene.source, scene.pick_site(), scene.pick_name(DEVICE))
    elif scene.rng.random() < 0.4:
        item = scene.model.add(SITE, FACILITIES, scene.pick_name(SITE))
    else:
        item = scene.model.add(RACK, FACILITIES, scene.pick_name(RACK), parent=scene.pick_site())
    return Event(f"{item} is added")


def retire(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None or (item.parent is None and len(scene.model.select(item.kind, source=item.source)) <= _MIN_OBJECTS):
        return None
    if any(item in (device.site, device.backup_site) for device in scene.model.select(DEVICE)):
        return None
    scene.model.remove(item)
    scene.release_name(item)
    return Event(f"{item} is retired")


def relocate(scene: Scene) -> Event | None:
    item, site = scene.pick(DEVICE, RACK, CABINET), scene.pick_site()
    if item is None:
        return None
    field = scene.rng.choice(["site", "backup_site"]) if item.kind == DEVICE else "parent"
    setattr(item, field, site)
    return Event(f"the {field} of {item} becomes {site.name}")


# Identity


def rename(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    name = scene.pick_name(item.kind)
    event = Event(f"{item} is renamed to {name}")
    scene.release_name(item)
    item.name = name
    return event


def swap_names(scene: Scene) -> Event | None:
    first, second = scene.pick(DEVICE), scene.pick(DEVICE)
    if first is None or second is None or first is second:
        return None
    event = Event(f"{first} and {second} swap their names")
    first.name, second.name = second.name, first.name
    return event


def replace_device(scene: Scene) -> Event | None:
    """Replace a device. Its name goes to a new device or to a spare, and the old one may be kept under another."""
    old, spare = scene.pick(DEVICE), scene.pick(DEVICE)
    if old is None or spare is None:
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
    if item is None:
        return None
    event = Event(f"{item} changes its kind")
    item.kind = CABINET if item.kind == RACK else RACK
    return event


def move_to_other_source(scene: Scene) -> Event | None:
    device = scene.pick(DEVICE)
    if device is None or len(scene.model.select(DEVICE, source=scene.source)) <= _MIN_OBJECTS:
        return None
    [other] = set(DEVICE_SOURCES) - {scene.source}
    event = Event(f"{device} moves to {other}", other_source=other)
    for item in scene.model.list_family(device):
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
    return Event(f"{scene.source} is rebuilt, and its devices exchange their row ids", needs_review=True)


# Mistakes


def spoil_row(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    typos: list[dict[str, Any]] = [{"status": "actve"}, {"name": None}]
    if item.kind == DEVICE:
        typos += [{"site": "nowhere"}, {"backup_site": "nowhere"}]
    item.typos = scene.rng.choice(typos)
    return Event(f"the row of {item} gets {item.typos}")


def reject_write(scene: Scene) -> Event | None:
    item = scene.pick()
    if item is None:
        return None
    item.description = scene.model.invent("forbidden")
    scene.servers.infrahub.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains="forbidden", count=None))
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
    if scene.source == FACILITIES or scene.rng.random() < 0.5:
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
        if item.typos or item.description.startswith("forbidden"):
            item.description = scene.model.invent("text")
            corrections.append(str(item))
        item.typos, item.is_hidden = {}, False
    return Event(f"{scene.source} corrects {', '.join(corrections)}") if corrections else None


def allow_writes(scene: Scene) -> Event | None:
    if not scene.servers.infrahub.faults.active():
        return None
    scene.servers.infrahub.faults.clear()
    return Event("Infrahub accepts every description again")


# Manual edits and crashes


def edit_by_hand(scene: Scene) -> Event | None:
    node = scene.pick_node()
    if node is None:
        return None
    field = scene.rng.choice(["description", "description", "name"])
    edit = Edit(node.id, field, scene.model.invent("manual"), previous=node.values[field])
    scene.edits.append(edit)
    scene.servers.infrahub.store.update(node.id, {field: edit.value})
    return Event(f"somebody sets the {field} of {node} to {edit.value}")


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


WEIGHTS: dict[Callable[[Scene], Event | None], int] = {
    describe: 3,
    add: 4,
    retire: 5,
    relocate: 3,
    rename: 4,
    swap_names: 2,
    replace_device: 5,
    change_kind: 5,
    move_to_other_source: 4,
    rebuild_source: 2,
    spoil_row: 3,
    reject_write: 3,
    change_token: 2,
    export_wrong_data: 2,
    correct_source: 12,
    allow_writes: 1,
    edit_by_hand: 4,
    delete_by_hand: 1,
    crash: 4,
}


def act(scene: Scene) -> Event:
    """Take a random action that is possible."""
    while True:
        [action] = scene.rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
        if event := action(scene):
            return event
