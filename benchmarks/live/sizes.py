"""Input sizes: ``full`` for published figures, ``small`` for a quick run and ``tiny`` for tests."""

from __future__ import annotations

from dataclasses import dataclass

from tests.e2e.live.inventories import SITES_TO_DEVICES


@dataclass(frozen=True, slots=True)
class Sizes:
    """The number of device types, the NetBox kinds to include and the number of timed rounds."""

    device_types: int
    netbox_kinds: frozenset[str]
    rounds: int


SIZES = {
    "full": Sizes(550, frozenset(SITES_TO_DEVICES), rounds=3),
    "small": Sizes(60, frozenset(SITES_TO_DEVICES), rounds=2),
    "tiny": Sizes(4, frozenset({"OrganizationManufacturer", "DcimDeviceType"}), rounds=1),
}
