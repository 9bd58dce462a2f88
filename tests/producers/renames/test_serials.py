"""Which texts identify a piece of hardware."""

import pytest

from ledger.plan.serials import have_same_serial


@pytest.mark.parametrize(
    ("serial", "identifies"), [("1234567890", False), ("0123456789", False), ("-1", False), ("FOC1234567890", True)]
)
def test_factory_default_is_no_evidence_of_the_same_hardware(serial: str, identifies: bool) -> None:
    assert have_same_serial({"serial": serial}, {"serial": serial}) == identifies
