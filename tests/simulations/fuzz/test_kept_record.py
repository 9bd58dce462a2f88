"""The simulations' record of kept objects follows the documented rules."""

from collections.abc import Collection

import pytest

from tests.support.kept_objects import KeptObjects, Links

_LINKS: Links = {
    "site": {},
    "rack": {"site": {"site"}},
    "vlan": {},
    "sw1": {"location": {"rack"}},
    "sw2": {"location": {"rack"}},
    "port1": {"device": {"sw1"}, "untagged_vlan": {"vlan"}},
    "port2": {"device": {"sw2"}},
    "address": {"interface": {"port1"}},
    "cable": {"connected_endpoints": {"port1", "port2"}},
}


def _reject_everything(only: Collection[str] = ()) -> KeptObjects:
    record = KeptObjects()
    record.note_rejection("run-1", _LINKS.keys(), _LINKS, only=only)
    return record


@pytest.mark.parametrize(
    ("only", "undecided"),
    [
        ([], set()),
        (["sw1"], {"sw2", "port2"}),
        (["cable"], {"address"}),
        (["site"], _LINKS.keys() - {"site", "rack"}),
    ],
    ids=["whole request", "switch", "cable", "site"],
)
def test_rejection_keeps_the_named_object_with_its_parts_and_what_it_refers_to(
    only: list[str], undecided: set[str]
) -> None:
    record = _reject_everything(only)
    assert (record.protected, record.undecided) == (_LINKS.keys() - undecided, undecided)


def test_return_of_a_switch_frees_its_ports_but_not_its_cable_or_its_address() -> None:
    record = _reject_everything()
    record.note_rows({"sw1"})
    assert _LINKS.keys() - record.listed == {"sw1", "port1"}


def test_port_that_was_kept_alone_stays_kept_when_its_switch_returns_or_is_freed() -> None:
    record = KeptObjects()
    record.note_rejection("run-1", {"port2"}, _LINKS)
    record.note_rejection("run-2", {"sw2", "port2", "cable"}, _LINKS)
    record.note_rows({"sw2"})
    record.note_lift("run-2")
    assert record.protected == {"port2"}


def test_object_whose_row_cannot_be_read_may_be_kept_or_not() -> None:
    record = _reject_everything()
    record.note_rows({"address"}, unreadable={"address"})
    assert record.listed - record.protected == {"address"}
