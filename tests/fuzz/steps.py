"""The steps of a history, and the random histories of a seed.

A step is a word and its arguments. Semicolons separate the steps::

    exempt_cables; recable 100 81 13; lose_response 100; pass east; freeze; approve; unfreeze

``recable 100 81 13``
    An edit of ``Inventory``: an unused number, and then row ids. One that is no longer possible does nothing.
``lose_response 100``, ``lose_request 100``
    The next write that names this row gets no answer. It is executed, or it is not.
``pass east``
    The schedule of a source runs once.
``approve``, ``reject``
    A person decides every request that waits.
``freeze``, ``unfreeze``
    A person freezes the destination, or ends that.
``exempt_cables``
    For the whole history, deleting a cable needs no approval.
``more_sites 2000``
    The sources have all sites up to that of this id. With only one, the delete of two cables is a mass delete.

A step with row ids belongs to one site. All sites share the others.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import NamedTuple

from tests.fuzz.inventory import (
    ADDRESS,
    CABLE,
    DEVICE,
    FIRST_NEW_ID,
    IDS_PER_SITE,
    LAG,
    PORT,
    RACK,
    SITE,
    SOURCES,
    TAG,
    VLAN,
    Inventory,
)

SITES_PER_SEED = 15
_DAYS = 3
_MAX_EDITS_A_DAY = 3
_CHANCE_OF_LOSS = 0.04  # For each edit.
_CHANCE_OF_FREEZE = 0.2  # For each day.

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
    """Return the histories of a seed. Even seeds exempt cables from approval."""
    rng = random.Random(seed)
    inventories = [Inventory(site) for site in range(SITES_PER_SEED)]
    steps = [EXEMPT_CABLES] if seed % 2 == 0 else []
    for day in range(_DAYS):
        for site in range(SITES_PER_SEED):
            for number in range(rng.randint(1, _MAX_EDITS_A_DAY)):
                new = site * IDS_PER_SITE + FIRST_NEW_ID + 100 * day + 10 * number
                edit, inventories[site] = _invent_edit(rng, inventories[site], new)
                steps.append(edit)
                if rng.random() < _CHANCE_OF_LOSS:
                    row_id = new if new in inventories[site].rows else edit.ids[1]
                    steps.append(Step(rng.choice(["lose_response", "lose_request"]), (row_id,)))
        steps += _invent_evening(rng)
    return steps


def _invent_edit(rng: random.Random, inventory: Inventory, new: int) -> tuple[Step, Inventory]:
    """Try edits until one changes a row. Return it, and the inventory after it."""
    while True:
        [(action, *kinds)] = rng.choices(list(_EDITS), list(_EDITS.values()))
        candidates = [inventory.select(kind) for kind in kinds]
        if all(candidates):
            ids = (new, *map(rng.choice, candidates))
            edited = inventory.edit(action, *ids)
            if edited.rows != inventory.rows:
                return Step(action, ids), edited


def _invent_evening(rng: random.Random) -> list[Step]:
    """Return a pass of each source, and perhaps a decision. A freeze may begin before any of them."""
    steps = [Step("pass", source=source) for source in rng.sample(SOURCES, len(SOURCES))]
    decision = rng.choice(["approve", "reject", None])
    if decision is not None:
        steps.append(Step(decision))
    if rng.random() < _CHANCE_OF_FREEZE:
        steps.insert(rng.randrange(len(steps)), Step("freeze"))
        steps.append(Step("unfreeze"))
    return steps
