"""Input sizes: ``full`` for published figures, ``small`` for a quick run and ``tiny`` for tests."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Sizes:
    """The number of device types in a first load, of switches with 48 interfaces in NetBox, and of timed rounds."""

    device_types: int
    switches: int
    rounds: int


SIZES = {
    "full": Sizes(device_types=550, switches=60, rounds=3),
    "small": Sizes(device_types=60, switches=10, rounds=2),
    "tiny": Sizes(device_types=4, switches=0, rounds=1),
}
