"""Input sizes: ``full`` for published figures, ``small`` for a quick run and ``tiny`` for tests."""

from __future__ import annotations

from dataclasses import dataclass

from tests.live.inventories import SITES_TO_DEVICES


@dataclass(frozen=True, slots=True)
class Sizes:
    """The number of device types, the NetBox kinds to include and the number of timed rounds.

    A real NetBox gets ``sites`` demo sites of about 67 interfaces each, of which ``updates`` change in total.
    For the steady state, it gets two sites and ``switches`` more devices of 48 interfaces each.
    """

    device_types: int
    netbox_kinds: frozenset[str]
    sites: int
    updates: int
    rounds: int
    switches: int = 0


SIZES = {
    "full": Sizes(550, frozenset(SITES_TO_DEVICES), sites=3, updates=200, rounds=3, switches=60),
    "small": Sizes(60, frozenset(SITES_TO_DEVICES), sites=2, updates=50, rounds=2, switches=10),
    "tiny": Sizes(4, frozenset({"OrganizationManufacturer", "DcimDeviceType"}), sites=2, updates=2, rounds=1),
}
