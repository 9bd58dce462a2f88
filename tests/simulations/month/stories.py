"""Days with several steps, which chance would rarely put in the right order. A month has each once, if it can.

A story only makes things happen, amid whatever else is going on. The invariants judge the result.
"""

# ruff: noqa: D401 - These docstrings are statements.

from collections.abc import Sequence

from tests.simulations.month.actions import (
    DENIED_DELETES,
    Action,
    Event,
    add,
    add_blank_row,
    add_duplicate_row,
    add_row,
    add_twin,
    allow_writes,
    blank_out,
    change_peer_list,
    correct_source,
    describe,
    disagree,
    edit_by_hand,
    edit_enriched_field,
    fill_in,
    link_by_hand,
    miss_column,
    miss_row,
    relocate,
    rename,
    retire,
    retire_edited_object,
    set_null,
    update_names,
)
from tests.simulations.month.database import STATEMENTS_OF_A_PLAN, Outage
from tests.simulations.month.history import MIN_MASS_LOSS, Writes
from tests.simulations.month.model import (
    ASSET_TAG,
    ASSETS,
    CABINET,
    DEVICE,
    DEVICE_SOURCES,
    FACILITIES,
    MONITORING,
    RACK,
    SENSOR,
    SOURCES,
    TAGS,
    Item,
    Watch,
)
from tests.simulations.month.nodes import Node
from tests.simulations.month.simulation import Month, Story

_SMALL_EDITS = 4
_MISTAKES: Sequence[Action] = (add, change_peer_list, describe, relocate, rename, retire, set_null)
_SHEET_MISTAKES: Sequence[Action] = (add_row, blank_out, fill_in, update_names)


async def twin_with_ports(month: Month) -> bool:
    """A synced device gets a twin."""
    source = month.rng.choice(DEVICE_SOURCES)
    event = add_twin(month.build_scene(source))
    if event is None:
        return False
    month.note(event)
    await month.deliver(source)
    return True


async def retirement_during_review(month: Month) -> bool:
    """Something is retired, and before anybody has approved that, something else is."""
    for source, settings in month.model.sources.items():
        if source in (*DEVICE_SOURCES, FACILITIES) and settings.prune and settings.deletes_need_approval:
            for _ in range(2):
                month.note(retire(month.build_scene(source)))
                await month.run_pass(source)
            return True
    return False


async def failed_replacement(month: Month) -> bool:
    """A place gets the wrong kind. Its sensor is unlinked, its delete is denied, and the row is corrected."""
    scene = month.build_scene(FACILITIES)
    places = [sensor.place for sensor in month.model.select(SENSOR) if sensor.place and scene.find_synced_node(sensor)]
    place = scene.pick_from([place for place in places if scene.find_synced_node(place)])
    if place is None:
        return False
    right_kind = place.kind
    month.note(Event(f"{place} gets the wrong kind, and Infrahub denies deletes"))
    place.kind = CABINET if right_kind == RACK else RACK
    month.servers.infrahub.faults.add(DENIED_DELETES)
    await month.run_pass(FACILITIES)
    await month.review(FACILITIES)
    place.kind = right_kind
    month.note(Event(f"{place} has its kind again"))
    month.note(allow_writes(scene))
    await month.run_pass(FACILITIES)
    return True


async def empty_export_of_shared_devices(month: Month) -> bool:
    """The owner of a description exports nothing, while monitoring has an outdated one."""
    for device, _ in await _prepare_shared(month):
        scene = month.build_scene(device.source)
        synced = [item for item in month.model.select(DEVICE, source=device.source) if scene.find_synced_node(item)]
        if len(synced) < MIN_MASS_LOSS:
            continue
        month.model.watches[device].deviations["description"] = month.model.invent("outdated")
        month.model.sources[device.source].wrong_export = []
        month.note(Event(f"{device.source} exports nothing, and monitoring has an outdated description of {device}"))
        await month.deliver(device.source)
        await month.deliver(MONITORING)
        month.note(correct_source(scene))
        return True
    return False


async def edit_of_shared_field(month: Month) -> bool:
    """Somebody edits a description on which two sources agree, and the one that does not own it runs first."""
    for device, node in await _prepare_shared(month):
        if node.values["description"] == device.description and not month.model.watches[device].deviations:
            month.note(month.build_scene(MONITORING).edit(node, "description", month.model.invent("manual")))
            await month.deliver(MONITORING)
            return True
    return False


async def resolved_conflict(month: Month) -> bool:
    """She chooses the description of monitoring, which then misses that row. Afterwards she changes her mind."""
    shared = await _prepare_shared(month)
    agreed = [(device, node) for device, node in shared if node.values["description"] == device.description]
    if not agreed:
        return False
    device, node = agreed[0]
    await _deliver_corrected(month, MONITORING)
    values = {device.source: device.description, MONITORING: month.model.invent("disputed")}
    month.model.watches[device].deviations["description"] = values[MONITORING]
    month.note(Event(f"monitoring describes {device} as {values[MONITORING]}"))
    await month.deliver(MONITORING)

    async def choose(winner: str, loser: str) -> bool:
        if not await month.person.resolve(node, "description", winner):
            return False
        month.history.note_choice(node, "description", values[winner], loser, values[loser])
        month.counts["choice"] += 1
        await month.deliver(winner)
        await month.review(winner)
        return True

    if not await choose(MONITORING, device.source):
        return False
    monitoring = month.model.sources[MONITORING]
    monitoring.missing_row = device
    month.note(Event(f"monitoring misses the row of {device} for one pass"))
    await month.deliver(MONITORING)
    await month.deliver(device.source)
    monitoring.missing_row = None
    await month.deliver(MONITORING)
    await choose(device.source, MONITORING)
    return True


async def _prepare_shared(month: Month) -> list[tuple[Item, Node]]:
    """Return the result of ``_list_shared``. If gaps have left no such device, first give both sources a new one."""
    if shared := _list_shared(month):
        return shared
    model, scene = month.model, month.build_scene(DEVICE_SOURCES[0])
    device = model.add_device(scene.source, scene.pick_site())
    month.note(Event(f"{device} is added"))
    await _deliver_corrected(month, scene.source)
    if scene.find_synced_node(device):
        model.watches[device] = Watch(model.invent_row_id())
        month.note(Event(f"monitoring gets {device} too"))
        await _deliver_corrected(month, MONITORING)
    return _list_shared(month)


async def _deliver_corrected(month: Month, source: str) -> None:
    month.note(correct_source(month.build_scene(source)))
    await month.deliver(source)
    await month.review(source)


def _list_shared(month: Month) -> list[tuple[Item, Node]]:
    """Return the devices that two sources have synced, and whose description belongs to the first."""
    shared = []
    for device in month.model.watches:
        node = month.build_scene(device.source).find_synced_node(device)
        if node is not None and month.history.get_owner(node, "description") == device.source:
            shared.append((device, node))
    return shared


async def reused_row_id(month: Month) -> bool:
    """A new device gets the id of a retired one. Without a pass between the two, that would be a rename."""
    model, source = month.model, month.rng.choice(DEVICE_SOURCES)
    scene = month.build_scene(source)
    old = scene.pick(DEVICE)
    if old is None or not scene.find_synced_node(old):
        return False
    month.note(correct_source(scene))  # A row without a name could be the missing one.
    model.remove(old)
    month.note(Event(f"{old} is retired"))
    await month.deliver(source)
    new = model.add_device(source, scene.pick_site())
    new.row_id = old.row_id
    model.with_reused_id.add(new)
    month.note(Event(f"{new} is added with the same row id"))
    await month.run_pass(source)
    await month.review(source)
    return True


async def name_reused_by_other_source(month: Month) -> bool:
    """While the rename of a device is held, another source gives the old name to a new device."""
    source, other = month.rng.sample(DEVICE_SOURCES, 2)
    scene = month.build_scene(source)
    first, second = scene.pick(DEVICE), scene.pick(DEVICE)
    if not (first and second and scene.find_synced_node(first) and scene.find_synced_node(second)) or first is second:
        return False
    free_name = first.name
    month.note(Event(f"{first} takes the name of {second}, which gets a new one"))
    first.name, second.name = second.name, month.model.invent("device")
    await month.run_pass(source)
    if month.build_scene(other).is_mistakable(free_name, other):
        return False
    month.note(Event(f"{month.model.add_device(other, scene.pick_site(), free_name)} is added"))
    await month.run_pass(other)
    await month.review(source)
    return True


async def transfer(month: Month) -> bool:
    """A sync gets a new name, and the person transfers its ownership. If possible, it has held or rejected changes."""
    sources = [source for source in SOURCES if month.model.sources[source].wrong_export is None]
    with_decisions = [source for source in sources if await month.list_held(source)]
    if not sources:
        return False
    source = month.rng.choice(with_decisions or sources)
    if month.rng.random() < 0.5:
        await month.review(source, is_hesitant=True)
    await month.transfer(source)
    await month.run_day(source)
    return True


async def gap_in_sheet(month: Month) -> bool:
    """The sheet misses a row or a column, and a source with blanks runs. The sheet may return under a new name."""
    if month.model.sources[ASSETS].wrong_export is not None:
        return False
    return await _run_gap(month, ASSETS)


async def gap_in_shared_device(month: Month) -> bool:
    """Each of two sources gives a device a tag of its own. One of them then has a gap, and the other one runs."""
    for device in month.model.watches:
        if not month.build_scene(device.source).find_synced_node(device):
            continue
        device.tags, month.model.watches[device].tags = frozenset(TAGS[:1]), frozenset(TAGS[1:2])
        month.note(Event(f"{device.source} gives {device} the tag {TAGS[0]}, and monitoring the tag {TAGS[1]}"))
        sources = month.rng.sample([device.source, MONITORING], 2)
        for source in sources:
            await month.deliver(source)
        return await _run_gap(month, sources[0])
    return False


async def _run_gap(month: Month, source: str) -> bool:
    scene = month.build_scene(source)
    event = month.rng.choice([miss_row, miss_column])(scene) or miss_column(scene)
    month.note(event)
    await month.deliver(source)
    await month.review(source)
    if month.rng.random() < 0.5:
        await month.transfer(source)
    await month.end_gap(source, event.rival)
    return True


async def change_after_shortcut(month: Month) -> bool:
    """The sources of files are idle until they take the shortcut. Small edits follow, and then anything."""
    sources = [FACILITIES, MONITORING, ASSETS]
    for source in sources:
        for _ in range(3):
            if (await month.run_pass(source)).took_shortcut:
                break
    for _ in range(_SMALL_EDITS):
        editor = month.rng.choice(SOURCES)
        edits: list[Action] = [describe, describe, relocate, set_null, change_peer_list, edit_by_hand]
        if editor == ASSETS:
            edits = [fill_in, fill_in, blank_out, edit_enriched_field]
        elif editor == MONITORING:
            edits = [change_peer_list, disagree]
        month.note(month.rng.choice(edits)(month.build_scene(editor)))
        await month.deliver(editor)
        for source in sources:
            month.counts["shortcut_after_edit"] += (await month.run_pass(source)).took_shortcut
    await month.run_day(month.rng.choice(sources))
    return True


async def restore(month: Month) -> bool:
    """Infrahub loses a day. A pass has read one of its writes, without which the loss would look like manual edits."""
    source = month.rng.choice([FACILITIES, *DEVICE_SOURCES])
    scene, store = month.build_scene(source), month.servers.infrahub.store
    item = scene.pick()
    node = scene.find_synced_node(item) if item else None
    if item is None or node is None or month.reports[source].status.state != "in_sync":
        return False
    backup = store.back_up()
    item.description = month.model.invent("text")
    month.note(Event(f"Infrahub is backed up, and {item} is described as {item.description}"))
    await month.deliver(source)
    written = month.servers.read_nodes().get(node.id)
    if written is None or written.is_same(node):
        return False
    month.note(month.rng.choice([add, retire, rename, set_null])(scene))
    await month.deliver(source)
    before = month.servers.read_nodes()
    store.restore(backup)
    month.note(Event("Infrahub is restored"))
    month.log_changes(before, month.servers.read_nodes())
    await month.run_pass(source)
    await month.review(source)
    return True


async def database_restart(month: Month) -> bool:
    """The database is briefly away while a pass plans, which needs it to recognise a rename and a manual edit."""
    source = month.rng.choice([FACILITIES, *DEVICE_SOURCES])
    scene = month.build_scene(source)
    node = scene.pick_node()
    event = rename(scene) if node else None
    if node is None or event is None:
        return False
    month.note(event)
    month.note(scene.edit(node, "description", month.model.invent("manual")))
    month.delivery.outage = Outage(month.rng.randrange(STATEMENTS_OF_A_PLAN), length=1)
    month.note(Event(f"the database will be away {month.delivery.outage}"))
    await month.run_pass(source)
    return True


async def reverted_mistake(month: Month) -> bool:
    """A run brings mistakes. She reverts it, and the source is corrected."""
    source = month.rng.choice([FACILITIES, *DEVICE_SOURCES, ASSETS])
    correct = month.model.back_up()
    mistake = await _deliver_mistakes(month, source)
    if mistake is None:
        return False
    await month.revert(*mistake, is_immediate=True)
    correct()
    month.note(Event(f"{source} takes its mistakes back"))
    await month.run_pass(source)
    return True


async def late_revert(month: Month) -> bool:
    """She reverts a run after somebody has edited its work and another source has run. The source is not corrected."""
    source = month.rng.choice([FACILITIES, *DEVICE_SOURCES, ASSETS])
    mistake = await _deliver_mistakes(month, source)
    if mistake is None:
        return False
    run_id, run = mistake
    scene = month.build_scene(source)
    if run.written:
        month.note(scene.edit(month.rng.choice(run.written), "description", month.model.invent("manual")))
    await month.deliver(month.rng.choice([name for name in SOURCES if name != source]))
    await month.revert(run_id, run, is_immediate=False)
    await month.run_pass(source)
    return True


async def _deliver_mistakes(month: Month, source: str) -> tuple[str, Writes] | None:
    """Make a few changes in a source. Return the run that has written them with its writes, unless it took several."""
    if not await month.person.is_at_rest(source):
        return None
    scene = month.build_scene(source)
    month.note(allow_writes(scene))
    for action in month.rng.sample(_SHEET_MISTAKES if source == ASSETS else _MISTAKES, 3):
        month.note(action(scene))
    before, earlier_runs = month.servers.read_nodes(), await month.delivery.list_writing_runs()
    await month.deliver(source)
    runs = await month.delivery.list_writing_runs() - earlier_runs
    if len(runs) != 1:
        return None
    return runs.pop(), Writes(source, before, month.servers.read_nodes())


async def lagging_sheet(month: Month) -> bool:
    """Of two devices in the sheet, one is renamed and one is retired. Its next version has new tags and some flaws."""
    source = month.rng.choice(DEVICE_SOURCES)
    scene, model = month.build_scene(source), month.model
    listed = {row.item for row in month.history.sheet.matches.certain} - {*model.twins, *model.twins.values()}
    devices = [item for item in model.select(DEVICE, source=source) if item in listed and scene.find_synced_node(item)]
    if len(devices) < 2:
        return False
    renamed, retired = month.rng.sample(devices, 2)
    month.note(Event(f"{renamed} is renamed, and {retired} is retired"))
    scene.release_name(renamed)
    renamed.name = model.invent("device")
    model.remove(retired)
    await month.deliver(source)
    for row in model.sheet:
        if {row.item, row.item.parent} & {renamed, retired}:
            row.values = {**row.values, ASSET_TAG: model.invent("asset")}
            month.note(Event(f"{row} gets the {ASSET_TAG} {row.values[ASSET_TAG]}"))
    for action in (add_blank_row, add_duplicate_row, blank_out):
        month.note(action(month.build_scene(ASSETS)))
    await month.deliver(ASSETS)
    return True


async def passes_in_grace_period(month: Month) -> bool:
    """The source with a grace period retires an object, and runs again on the same day with her full attention."""
    [source] = [name for name, settings in month.model.sources.items() if settings.has_grace_period]
    event = retire(month.build_scene(source))
    if event is None:
        return False
    month.note(event)
    for _ in range(2):
        await month.deliver(source)
        await month.review(source)
    return True


async def work_of_colleagues(month: Month) -> bool:
    """People edit and tag the devices of a source, and one with an entered value is retired. She decides later."""
    source = month.rng.choice([name for name in DEVICE_SOURCES if month.model.sources[name].prune])
    for action in (edit_by_hand, link_by_hand, retire_edited_object):
        month.note(action(month.build_scene(source)))
    await month.deliver(source)
    await month.review(source, is_hesitant=month.rng.random() < 0.5)
    return True


# After the end of the month. These stories need particular settings, or leave objects that no sync prunes.


async def run_epilogue(month: Month) -> None:
    """Remove ``on_drift`` from the files of all sources, and tell the stories that follow."""
    for settings in month.model.sources.values():
        settings.on_drift, settings.former_on_drift = "default", "overwrite"
    for source in (DEVICE_SOURCES[0], MONITORING):
        await month.deliver(source)
        month.model.sources[source].former_on_drift = None
    for story in (
        value_in_empty_field,
        row_meets_hand_made_device,
        retired_device_with_typed_values,
        cut_off_export,
        edit_beside_strict_mirror,
        retired_hand_made_device,
    ):
        month.log.append(f"Afterwards: {story.__name__}")
        await story(month)


async def row_meets_hand_made_device(month: Month) -> None:
    """Somebody enters a device in Infrahub, with a description and a tag. Its row then has another description."""
    scene = month.build_scene(DEVICE_SOURCES[0])
    site = scene.pick_site()
    device = month.model.add_device(scene.source, site)
    site_node = scene.find_synced_node(site)
    assert site_node is not None
    fields = {"name": device.name, "serial": device.serial, "description": month.model.invent("manual")}
    scene.create(DEVICE, {**fields, "site": site_node.id, "tags": [month.servers.tag_ids[TAGS[-1]]]})
    month.note(Event(f"somebody enters {device} in Infrahub, and then it is added"))
    await month.deliver(scene.source)
    await month.review(scene.source)
    await month.deliver(scene.source)


async def retired_hand_made_device(month: Month) -> None:
    """A source without a grace period adopts a device and gives it a port. It then retires the device."""
    source = next(name for name in DEVICE_SOURCES if not month.model.sources[name].has_grace_period)
    scene = month.build_scene(source)
    site = scene.pick_site()
    device = month.model.add_device(source, site)
    site_node = scene.find_synced_node(site)
    assert site_node is not None
    scene.create(DEVICE, {"name": device.name, "serial": device.serial, "site": site_node.id})
    month.note(Event(f"somebody enters {device} in Infrahub, and then it is added"))
    await month.deliver(source)
    month.model.remove(device)
    month.note(Event(f"{device} is retired"))
    await month.deliver(source)
    await month.review(source)


async def retired_device_with_typed_values(month: Month) -> None:
    """Somebody gives a device an asset tag and a tag. A source without a grace period then retires it."""
    source = next(name for name in DEVICE_SOURCES if not month.model.sources[name].has_grace_period)
    scene = month.build_scene(source)
    device = month.model.add_device(source, scene.pick_site())
    month.note(Event(f"{device} is added"))
    await month.deliver(source)
    for field, value in ((ASSET_TAG, month.model.invent("manual")), (TAGS[-1], True)):
        node = scene.find_synced_node(device)
        assert node is not None
        month.note(scene.edit(node, field, value))
    month.model.remove(device)
    month.note(Event(f"{device} is retired"))
    await month.deliver(source)
    await month.review(source)
    await month.deliver(source)


async def cut_off_export(month: Month) -> None:
    """An export ends early, and lacks five devices, which is less than half of them."""
    scene = month.build_scene(DEVICE_SOURCES[0])
    devices = [month.model.add_device(scene.source, scene.pick_site()) for _ in range(2 * MIN_MASS_LOSS)]
    month.note(Event(f"{scene.source} gets {len(devices)} devices"))
    await month.deliver(scene.source)
    for is_hidden in (True, False):
        for device in devices[MIN_MASS_LOSS:]:
            device.is_hidden = is_hidden
        month.note(Event(f"the export of {scene.source} is {'cut off' if is_hidden else 'whole again'}"))
        await month.deliver(scene.source)


async def edit_beside_strict_mirror(month: Month) -> None:
    """Monitoring overwrites manual edits, and meets one in a field that another source owns."""
    month.model.sources[MONITORING].on_drift = "overwrite"
    await month.deliver(MONITORING)
    assert await edit_of_shared_field(month)


async def value_in_empty_field(month: Month) -> None:
    """Somebody describes a device, monitoring gets it too, and then its source has a description for a while."""
    model, scene = month.model, month.build_scene(DEVICE_SOURCES[0])
    device = model.add_device(scene.source, scene.pick_site())
    device.description = None
    month.note(Event(f"{device} is added without a description"))
    await month.deliver(scene.source)
    node = scene.find_synced_node(device)
    assert node is not None

    month.note(scene.edit(node, "description", model.invent("manual")))
    model.watches[device] = Watch(model.invent_row_id())
    month.note(Event(f"monitoring gets {device} too"))
    for source in (scene.source, MONITORING, scene.source):
        await month.deliver(source)

    for description in (model.invent("text"), None):
        device.description = description
        month.note(Event(f"{device} is described as {description}"))
        await month.deliver(scene.source)
        await month.review(scene.source)
        await month.deliver(scene.source)


STORIES: tuple[Story, ...] = (
    twin_with_ports,
    retirement_during_review,
    failed_replacement,
    empty_export_of_shared_devices,
    edit_of_shared_field,
    resolved_conflict,
    reused_row_id,
    name_reused_by_other_source,
    transfer,
    gap_in_sheet,
    gap_in_shared_device,
    change_after_shortcut,
    restore,
    database_restart,
    reverted_mistake,
    late_revert,
    lagging_sheet,
    passes_in_grace_period,
    work_of_colleagues,
)
