"""The steps of a history, and the random histories of a seed.

A step is a word and its arguments. Semicolons separate the steps::

    exempt_cables; recable 100 81 13; lose_response 100; pass east; freeze; approve; unfreeze

``recable 100 81 13``
    An edit of ``Inventory``: an unused number, and then row ids. One that is no longer possible does nothing.
``restore 200 81``
    The edit that brings back a deleted row, and whatever was deleted with it.
``hand_set_mtu 100 11``, ``hand_replug 100 81 11 13``
    An edit of ``ManualEditor``: a person makes it in Infrahub, and not in the source.
``hand_annotate 100 81``
    A person fills in an attribute that no source maps.
``add_switch_twice 100 3``
    A person enters a new switch in Infrahub, and then in the source with another serial.
``lose_response 100``, ``lose_request 100``
    The next write that names this row gets no answer. It is executed, or it is not.
``pass east``
    The schedule of a source runs once.
``approve``, ``reject``
    A person decides every request that waits.
``approve_oldest``, ``approve_newest``, ``reject_oldest``, ``reject_newest``
    A person decides one request of each source. One pass asks about manual edits first.
``approve_both``
    Both sources have a pass. A person then approves all their requests, without a pass in between.
``approve_part 1002``
    A person approves one change of this site, with the further changes that it needs. The number says which.
``keep 10``
    A person rejects the delete of this row's object by name. The rest of the request goes on waiting.
``freeze``, ``unfreeze``
    A person freezes the destination, or ends that.
``exempt_cables``
    For the whole history, deleting a cable needs no approval.
``limit_deletes``
    For the whole history, ``max_deletes`` is 2.
``limit_serials``
    For the whole history, only 8 switches may change their serial number without an approver.
``limit_changes``
    For the whole history, a sync with more than 3 changes needs an approver. A new switch with its ports has 4.
``more_sites 2000``
    The sources have all sites up to that of this id. With only one, the delete of two cables is a mass delete.

A step with row ids belongs to one site. All sites share the others.
"""

import random
from collections.abc import Iterator, Mapping, Sequence, Set
from itertools import product
from typing import NamedTuple

from tests.simulations.fuzz.inventory import (
    ADDRESS,
    CABLE,
    DEVICE,
    EAST,
    ENDS,
    FIRST_NEW_ID,
    IDS_PER_SITE,
    KINDS,
    LAG,
    LISTS,
    PORT,
    RACK,
    SITE,
    SOURCES,
    TAG,
    UNMAPPED,
    VLAN,
    Inventory,
)

SITES_PER_SEED = 15
LOW_MAX_DELETES = 2
MAX_SERIALS = 8
"""A day changes about ten serial numbers, so the first pass tends to fit and a later one does not."""
MAX_CHANGES = 3
_DAYS = 3
_MAX_EDITS_A_DAY = 3
_CHANCE_OF_LOSS = 0.04  # For each edit.
_CHANCE_OF_FREEZE = 0.2  # For each day.
_CHANCE_OF_RETURN = 0.3  # For each edit, once the site has deleted a row.
_CHANCE_OF_MANUAL_EDIT = 0.3  # For each site and day.
_CHANCE_OF_SAME_EDIT = 0.5  # For each edit that a person can also make in Infrahub.
_CHANCE_OF_BLANK_EDIT = 0.7  # For each site and day.
_CHANCE_OF_ANNOTATION = 0.5  # For each edit that deletes rows.
_CHANCE_OF_ADDED_LINK = 0.2  # For each site and day.
_CHANCE_OF_HAND_MADE_SWITCH = 0.1  # For each site and day.
_CHANCE_OF_LATE_EDITS = 0.25  # For each day: the manual edits come between the passes and the decision.
_CHANCE_OF_PARTIAL_ANSWER = 0.4  # For each decision.
_PARTS_A_DAY = 4  # The number of sites in which the person tries to approve one change.

_EDITS: dict[tuple[str, ...], int] = {
    # The edit and the kinds of its rows: how often it is tried.
    ("delete", DEVICE): 3,
    ("delete", CABLE): 2,
    **{("delete", kind): 1 for kind in (PORT, ADDRESS, VLAN, TAG, LAG, RACK)},
    ("rename", DEVICE): 2,
    **{("rename", kind): 1 for kind in (PORT, CABLE, VLAN, TAG, RACK, SITE)},
    ("add_switch", RACK): 1,
    ("set_serial", DEVICE): 1,
    ("move", DEVICE, RACK): 1,
    ("toggle_tag", DEVICE, TAG): 1,
    ("retire", DEVICE): 2,
    ("recreate", DEVICE): 1,
    ("replace", DEVICE): 1,
    ("reuse_name", DEVICE): 2,
    ("take_name", DEVICE, DEVICE): 1,
    ("add_port", DEVICE): 1,
    ("set_mtu", PORT): 1,
    ("toggle_tagged_vlan", PORT, VLAN): 1,
    ("set_untagged_vlan", PORT, VLAN): 1,
    ("toggle_bundle", PORT): 1,
    ("add_address", PORT): 1,
    ("change_address", ADDRESS): 1,
    ("move_address", ADDRESS, PORT): 2,
    # Most of these are refused, because a port is in use or in the other source.
    ("connect", PORT, PORT): 6,
    ("replug", CABLE, PORT): 6,
    ("recable", CABLE, PORT): 6,
}

# The histories of every other pair of seeds are about kept objects.
_CHANCE_OF_REMOVAL = 0.6  # For each site and day.
_CHANCE_OF_OTHER_EDIT = 0.3  # For each site and day.
_CHANCE_OF_KEEP_BY_NAME = 0.4  # For each removal.
_CHANCE_OF_PORT_EDIT = 0.5  # For each site and day, once a removed cable has left a port behind.
_CHANCE_OF_SWAP = 0.3  # For each day: two switches of one site swap their names, which puts their row ids in doubt.
_FIRST_REMOVALS: dict[tuple[str, ...], int] = {
    ("retire", DEVICE): 3,
    ("delete", DEVICE): 2,
    ("delete", PORT): 3,
    ("delete", ADDRESS): 2,
    ("close_rack", RACK): 2,
    ("delete", CABLE): 1,
    ("delete", LAG): 1,
}
_LATER_REMOVALS = {DEVICE: ["retire", "delete"], RACK: ["close_rack"], SITE: ["close_site"]}  # Otherwise, "delete".
_ROUTINE_EDITS = {
    # One request has the changes of all sites. These edits put no row id in doubt, so it can be rejected.
    edit: weight
    for edit, weight in _EDITS.items()
    if edit[0] in ("rename", "add_switch", "set_serial", "move", "toggle_tag", "add_port", "set_mtu", "add_address")
}

# The histories of every fifth seed have several questions at once.
_CHANCE_OF_EMERGENCY = 0.6  # For each site and day: a manual edit.
_CHANCE_OF_RENAME = 0.6  # For each site and day, once it has had a manual edit.
_CHANCE_OF_CABLE_WORK = 0.25  # For each site and day.
_CHANCE_OF_EDIT_AT_CABLE = 0.5  # For each cable that is worked on: one of its ports is edited by hand.
_CHANCE_OF_ANY_EDIT = 0.15  # For each site and day.
_CABLE_WORK: dict[tuple[str, ...], int] = {("delete", CABLE): 1, ("recable", CABLE, PORT): 12}
_PARTIAL_ANSWERS = ["approve_oldest", "approve_newest", "reject_oldest", "reject_newest"]

# In some histories, both sources add what may be the same switch.
_CHANCE_OF_TWINS = 0.4  # For each site and day.
_TWINS: dict[tuple[str, ...], int] = {("add_twins_by_name", RACK, RACK): 1, ("add_twins_by_serial", RACK, RACK): 1}

_MANUAL_EDITS = [
    ("set_serial", DEVICE),
    ("set_mtu", PORT),
    ("toggle_tag", DEVICE, TAG),
    ("toggle_tagged_vlan", PORT, VLAN),
    ("set_untagged_vlan", PORT, VLAN),
    *[("replug", CABLE, PORT)] * 12,  # Most are refused, as above.
]
_ADDED_LINKS = [
    ("toggle_tag", DEVICE, "tags"),
    ("toggle_tagged_vlan", PORT, "tagged_vlan"),
    ("set_untagged_vlan", PORT, "untagged_vlan"),
]
_POSSIBLE_BY_HAND = {"recable", *(action for action, *_ in _MANUAL_EDITS)}
BY_HAND = "hand_"


class Step(NamedTuple):
    action: str
    ids: tuple[int, ...] = ()
    source: str = ""

    def __str__(self) -> str:
        return " ".join([self.action, *map(str, self.ids), self.source]).strip()

    @property
    def site(self) -> int | None:
        """The number of the step's site, or None if all sites share the step."""
        return self.ids[0] // IDS_PER_SITE if self.ids else None


EXEMPT_CABLES = Step("exempt_cables")
LIMIT_DELETES = Step("limit_deletes")
LIMIT_SERIALS = Step("limit_serials")
LIMIT_CHANGES = Step("limit_changes")
MORE_SITES = Step("more_sites", (2 * IDS_PER_SITE,))


def format_steps(steps: Sequence[Step]) -> str:
    return "; ".join(map(str, steps))


def parse_steps(text: str) -> list[Step]:
    steps = []
    for part in text.split(";"):
        action, *arguments = part.split()
        if action == "pass":
            steps.append(Step(action, source=arguments[0]))
        else:
            steps.append(Step(action, tuple(map(int, arguments))))
    return steps


def count_sites(steps: Sequence[Step]) -> int:
    return 1 + max((step.site or 0 for step in steps), default=0)


def select_site(steps: Sequence[Step], site: int) -> list[Step]:
    """Return the history of one site, with the ids of the first site."""
    selected = []
    for step in steps:
        if step.site in (None, site):
            selected.append(step._replace(ids=tuple(row_id % IDS_PER_SITE for row_id in step.ids)))
    return selected


def invent_steps(seed: int) -> list[Step]:
    """Return the histories of a seed.

    Even seeds exempt cables from approval. Multiples of 5 have several questions at once, and multiples of 10 also a
    low ``max_deletes``. Of the other seeds, 2, 3, 6, 7 and so on are about kept objects. In 13, 21, 29 and so on, both
    sources add twins. The rest are ordinary days, of which 1, 9, 17 and so on have an approval rule on serial numbers.
    """
    steps = [EXEMPT_CABLES] if seed % 2 == 0 else []
    if seed % 10 == 0:
        steps.append(LIMIT_DELETES)
    if seed % 5 == 0:
        return steps + _invent_questions(seed)
    if seed % 8 == 5:
        return [*steps, LIMIT_CHANGES, *_invent_twins(seed)]
    if seed % 8 == 1:
        steps.append(LIMIT_SERIALS)
    is_about_kept_objects = seed % 4 >= 2
    days = _invent_removals(seed) if is_about_kept_objects else _invent_ordinary_days(seed)
    return steps + _answer_in_part(random.Random(f"answers {seed}"), days)


def _answer_in_part(rng: random.Random, steps: Sequence[Step]) -> list[Step]:
    """Return the steps with some decisions that cover only one request of each source."""
    changed = []
    for step in steps:
        if step.action in ("approve", "reject") and rng.random() < _CHANCE_OF_PARTIAL_ANSWER:
            changed.append(Step(f"{step.action}_{rng.choice(['oldest', 'newest'])}"))
        else:
            changed.append(step)
    return changed


def _invent_ordinary_days(seed: int) -> list[Step]:
    rng = random.Random(seed)
    blank_rng = random.Random(f"blanks {seed}")  # CI's seeds were chosen for their other edits, which must not shift.
    hand_rng = random.Random(f"entries {seed}")
    part_rng = random.Random(f"parts {seed}")
    inventories = [Inventory(site) for site in range(SITES_PER_SEED)]
    steps = []
    for day in range(_DAYS):
        manual_edits = []
        for site in range(SITES_PER_SEED):
            first_new = site * IDS_PER_SITE + FIRST_NEW_ID + 100 * day
            if rng.random() < _CHANCE_OF_MANUAL_EDIT:
                manual_edits.append(_invent_manual_edit(rng, inventories[site], first_new + 90))
            for number in range(rng.randint(1, _MAX_EDITS_A_DAY)):
                new = first_new + 10 * number
                before = inventories[site]
                edit, inventories[site] = _invent_edit(rng, before, new)
                steps.append(edit)
                manual_edits += _invent_annotations(hand_rng, before, inventories[site], new)
                if edit.action in _POSSIBLE_BY_HAND and rng.random() < _CHANCE_OF_SAME_EDIT:
                    manual_edits.append(_make_by_hand(edit, before))
                if rng.random() < _CHANCE_OF_LOSS:
                    row_id = new if new in inventories[site].rows else edit.ids[1]
                    steps.append(Step(rng.choice(["lose_response", "lose_request"]), (row_id,)))
            if inventories[site].select(DEVICE) and blank_rng.random() < _CHANCE_OF_BLANK_EDIT:
                edit = _invent_blank_edit(blank_rng, inventories[site], first_new + 80)
                if edit.action.startswith(BY_HAND):
                    manual_edits.append(edit)
                else:
                    steps.append(edit)
                    inventories[site] = inventories[site].edit(edit.action, *edit.ids)
            if hand_rng.random() < _CHANCE_OF_ADDED_LINK:
                manual_edits += _invent_added_links(hand_rng, inventories[site], first_new + 70)
            if hand_rng.random() < _CHANCE_OF_HAND_MADE_SWITCH:
                # Later edits do not know this switch. A sync would not prune it, because it is adopted.
                steps.append(
                    Step("add_switch_twice", (first_new + 60, hand_rng.choice(inventories[site].select(RACK))))
                )
        steps += _approve_parts(part_rng, _invent_evening(rng, manual_edits))
    return steps


def _invent_edit(
    rng: random.Random, inventory: Inventory, new: int, weights: Mapping[tuple[str, ...], int] = _EDITS
) -> tuple[Step, Inventory]:
    """Try edits until one changes a row. Return it, and the inventory after it."""
    wants_return = bool(inventory.deletions) and rng.random() < _CHANCE_OF_RETURN
    while True:
        if wants_return:
            action, candidates = "restore", [list(inventory.deletions)]
            wants_return = False
        else:
            [(action, *kinds)] = rng.choices(list(weights), list(weights.values()))
            candidates = [inventory.select(kind) for kind in kinds]
        if all(candidates):
            ids = (new, *map(rng.choice, candidates))
            edited = inventory.edit(action, *ids)
            if edited.rows != inventory.rows:
                return Step(action, ids), edited


def _invent_manual_edit(rng: random.Random, inventory: Inventory, new: int) -> Step:
    """Return an edit in Infrahub that the source would have accepted too."""
    while True:
        action, *kinds = rng.choice(_MANUAL_EDITS)
        candidates = [inventory.select(kind) for kind in kinds]
        if all(candidates):
            ids = (new, *map(rng.choice, candidates))
            if inventory.edit(action, *ids).rows != inventory.rows:
                return _make_by_hand(Step(action, ids), inventory)


def _invent_annotations(rng: random.Random, before: Inventory, after: Inventory, new: int) -> list[Step]:
    """Return perhaps a manual edit that types a value into one of the objects whose rows an edit has deleted."""
    deleted = [row_id for row_id, row in before.rows.items() if row_id not in after.rows and row.kind in UNMAPPED]
    if not deleted or rng.random() >= _CHANCE_OF_ANNOTATION:
        return []
    return [Step(BY_HAND + "annotate", (new, rng.choice(deleted)))]


def _invent_added_links(rng: random.Random, inventory: Inventory, new: int) -> list[Step]:
    """Return a manual edit that adds a tag or a VLAN without replacing another, if there is room for one."""
    candidates = []
    for action, kind, link in _ADDED_LINKS:
        for row_id, peer in product(inventory.select(kind), inventory.select(KINDS[kind].links[link])):
            peers = inventory[row_id][link]
            has_room = peer not in peers if link in LISTS else not peers
            if has_room and inventory.rows[row_id].source == inventory.rows[peer].source:
                candidates.append(Step(BY_HAND + action, (new, row_id, peer)))
    return rng.sample(candidates, min(1, len(candidates)))


def _invent_blank_edit(rng: random.Random, inventory: Inventory, new: int) -> Step:
    """Return an edit that clears a serial or, if one is blank already, fills it in by hand or in the source."""
    devices = inventory.select(DEVICE)
    for device in devices:
        if inventory[device]["serial_number"] is None:
            [action] = rng.choices([BY_HAND + "set_serial", "set_serial"], [3, 1])
            return Step(action, (new, device))
    return Step("clear_serial", (new, rng.choice(devices)))


def _make_by_hand(edit: Step, inventory: Inventory) -> Step:
    """Return the manual edit that does in Infrahub what an edit would record in the source."""
    if edit.action not in ("replug", "recable"):
        return Step(BY_HAND + edit.action, edit.ids)
    new, cable, port = edit.ids  # In Infrahub, people move the end even if the source gets a new cable.
    return Step(BY_HAND + "replug", (new, cable, *inventory[cable][ENDS][:1], port))


def _invent_evening(rng: random.Random, manual_edits: Sequence[Step]) -> list[Step]:
    """Return the manual edits, a pass of each source, and perhaps a decision and a freeze."""
    steps = [Step("pass", source=source) for source in rng.sample(SOURCES, len(SOURCES))]
    decision = rng.choice(["approve", "reject", None])
    if decision is not None:
        steps.append(Step(decision))
    if rng.random() < _CHANCE_OF_FREEZE:
        steps.insert(rng.randrange(len(steps)), Step("freeze"))
        steps.append(Step("unfreeze"))
    if decision is not None and rng.random() < _CHANCE_OF_LATE_EDITS:
        position = steps.index(Step(decision))
        return [*steps[:position], *manual_edits, *steps[position:]]
    return [*manual_edits, *steps]


def _approve_parts(rng: random.Random, evening: Sequence[Step]) -> list[Step]:
    """Return an evening in which the person approves some single changes just before her decision, or at its end."""
    sites = rng.sample(range(SITES_PER_SEED), _PARTS_A_DAY)
    parts = [Step("approve_part", (site * IDS_PER_SITE + rng.randrange(12),)) for site in sites]
    decisions = [index for index, step in enumerate(evening) if step.action in ("approve", "reject")]
    position = decisions[0] if decisions else len(evening)
    return [*evening[:position], *parts, *evening[position:]]


# Histories with several questions at once


def _invent_questions(seed: int) -> list[Step]:
    """Return histories in which edits and deletes wait side by side, and renames follow the first day's kept edits."""
    rng = random.Random(seed)
    inventories = [Inventory(site) for site in range(SITES_PER_SEED)]
    edited_rows: list[set[int]] = [set() for _ in inventories]
    steps = []
    for day in range(_DAYS):
        manual_edits = []
        for site in range(SITES_PER_SEED):
            new = site * IDS_PER_SITE + FIRST_NEW_ID + 100 * day
            by_hand = []
            renames = _invent_renames(rng, inventories[site], new, edited_rows[site])
            if rng.random() < _CHANCE_OF_EMERGENCY:
                by_hand.append(_invent_manual_edit(rng, inventories[site], new + 90))
            for rename in renames:
                steps.append(rename)
                inventories[site] = inventories[site].edit(rename.action, *rename.ids)
            if inventories[site].select(CABLE) and rng.random() < _CHANCE_OF_CABLE_WORK:
                before = inventories[site]
                edit, inventories[site] = _invent_edit(rng, before, new + 10, _CABLE_WORK)
                steps.append(edit)
                by_hand += _invent_edits_at_cable(rng, before, edit.ids[1], new + 80)
            if rng.random() < _CHANCE_OF_ANY_EDIT:
                edit, inventories[site] = _invent_edit(rng, inventories[site], new + 20)
                steps.append(edit)
            for edit in by_hand:
                edited_rows[site].update(edit.ids[1:])
            manual_edits += by_hand
        passes = [Step("pass", source=source) for source in rng.sample(SOURCES, len(SOURCES))]
        first_answer = "reject_oldest" if day == 0 else rng.choice(_PARTIAL_ANSWERS)
        second_answer = rng.choice(["approve", *_PARTIAL_ANSWERS])
        steps += [*manual_edits, *passes, Step(first_answer), Step(second_answer)]
    return steps


def _invent_renames(rng: random.Random, inventory: Inventory, new: int, edited_rows: Set[int]) -> list[Step]:
    """Return perhaps the rename of a row that a manual edit has named, or of its parent or one of its peers."""
    related = set(edited_rows & inventory.rows.keys())
    for row_id in sorted(related):
        for link in KINDS[inventory.rows[row_id].kind].links:
            related.update(inventory[row_id][link])
    candidates = [row_id for row_id in sorted(related) if inventory.rows[row_id].kind != ADDRESS]
    if not candidates or rng.random() >= _CHANCE_OF_RENAME:
        return []
    return [Step("rename", (new, rng.choice(candidates)))]


def _invent_edits_at_cable(rng: random.Random, inventory: Inventory, row_id: int, new: int) -> list[Step]:
    """Return perhaps a manual edit of a port of a cable. The row of a restore need not be a cable, or exist."""
    ports = inventory[row_id].get(ENDS, []) if row_id in inventory.rows else []
    if not ports or rng.random() >= _CHANCE_OF_EDIT_AT_CABLE:
        return []
    return [Step(BY_HAND + "set_mtu", (new, rng.choice(ports)))]


# Histories with twins


def _invent_twins(seed: int) -> list[Step]:
    """Return histories in which the requests of both sources wait with what may be the same switch."""
    rng = random.Random(seed)
    inventories = [Inventory(site) for site in range(SITES_PER_SEED)]
    steps = []
    for day in range(_DAYS):
        for site in range(SITES_PER_SEED):
            new = site * IDS_PER_SITE + FIRST_NEW_ID + 100 * day
            if rng.random() < _CHANCE_OF_TWINS:
                edit, inventories[site] = _invent_edit(rng, inventories[site], new, _TWINS)
                steps.append(edit)
            if rng.random() < _CHANCE_OF_OTHER_EDIT:
                edit, inventories[site] = _invent_edit(rng, inventories[site], new + 10, _ROUTINE_EDITS)
                steps.append(edit)
        steps.append(Step("approve_both"))
        if answer := rng.choice([None, "approve", *_PARTIAL_ANSWERS]):
            steps += [*(Step("pass", source=source) for source in rng.sample(SOURCES, len(SOURCES))), Step(answer)]
    return steps


# Histories about kept objects


def _invent_removals(seed: int) -> list[Step]:
    """Return histories in which the person keeps an object, and its parent, neighbour or part is removed later."""
    rng, swap_rng = random.Random(seed), random.Random(f"swaps {seed}")
    hand_rng = random.Random(f"entries {seed}")
    inventories = [Inventory(site) for site in range(SITES_PER_SEED)]
    steps = []
    for day in range(_DAYS):
        keeps = []
        for site in range(SITES_PER_SEED):
            new = site * IDS_PER_SITE + FIRST_NEW_ID + 100 * day
            if rng.random() < _CHANCE_OF_OTHER_EDIT:
                edit, inventories[site] = _invent_edit(rng, inventories[site], new, _ROUTINE_EDITS)
                steps.append(edit)
            if rng.random() < _CHANCE_OF_REMOVAL:
                before = inventories[site]
                removal, inventories[site] = _invent_removal(rng, before, new + 10)
                steps += [*_invent_annotations(hand_rng, before, inventories[site], new), removal]
                if rng.random() < _CHANCE_OF_KEEP_BY_NAME:
                    keeps.append(Step("keep", removal.ids[1:]))
            ports = _list_unplugged_ports(inventories[site])
            if ports and hand_rng.random() < _CHANCE_OF_PORT_EDIT:
                steps.append(Step("set_mtu", (new + 20, hand_rng.choice(ports))))
                inventories[site] = inventories[site].edit("set_mtu", *steps[-1].ids)
        passes = [Step("pass", source=source) for source in SOURCES]
        decisions = [Step("reject" if day == 0 else rng.choice(["approve", "reject"]))]
        site = swap_rng.randrange(SITES_PER_SEED)
        devices = inventories[site].select(DEVICE)
        if swap_rng.random() < _CHANCE_OF_SWAP and len(devices) >= 2:
            swap = Step("swap_names", (site * IDS_PER_SITE + FIRST_NEW_ID, *devices[:2]))
            inventories[site] = inventories[site].edit(swap.action, *swap.ids)
            steps.append(swap)
            decisions.append(Step("approve"))  # A rejection leaves the swap waiting.
        steps += [*passes, *keeps, *decisions, Step("pass", source=EAST)]
    return steps


def _invent_removal(rng: random.Random, inventory: Inventory, new: int) -> tuple[Step, Inventory]:
    """Return the removal of a row that is related to a deleted one if possible, and the inventory after it."""
    related = sorted(set(_iter_related_rows(inventory)) & inventory.rows.keys())
    for row_id in rng.sample(related, len(related)):
        action = rng.choice(_LATER_REMOVALS.get(inventory.rows[row_id].kind, ["delete"]))
        edited = inventory.edit(action, new, row_id)
        if edited is not inventory:
            return Step(action, (new, row_id)), edited
    return _invent_edit(rng, inventory, new, _FIRST_REMOVALS)


def _list_unplugged_ports(inventory: Inventory) -> list[int]:
    """Return the ports whose cables have been deleted in the source."""
    ports = set()
    for deletion in inventory.deletions.values():
        for row in deletion.rows.values():
            ports.update(row.fields.get(ENDS, ()))
    return sorted(ports & inventory.rows.keys())


def _iter_related_rows(inventory: Inventory) -> Iterator[int]:
    """Yield the ids of the rows that a deleted row was linked to, and of the switches of such ports."""
    for deletion in inventory.deletions.values():
        linked = [holder for holder, _, _ in deletion.links]
        for row in deletion.rows.values():
            for link in KINDS[row.kind].links:
                linked += row.fields[link]
        for row_id in linked:
            yield row_id
            if row_id in inventory.rows:
                yield from inventory[row_id].get("device", ())
