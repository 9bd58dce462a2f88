"""The table of attribute kinds."""

from typing import Any

import pytest
from infrahub_sdk.schema.main import AttributeKind

from ledger.core.attribute_kinds import ATTRIBUTE_KINDS
from ledger.core.schema import Attribute
from ledger.plan.values import check_value, normal_form


def test_every_kind_of_the_sdk_has_a_row() -> None:
    assert {kind.value for kind in AttributeKind} - ATTRIBUTE_KINDS.keys() == set()


@pytest.mark.parametrize("value", ["Text", 1.5, True, ["a"], {"a": 1}])
def test_unknown_kind_takes_any_type_unchanged(value: Any) -> None:
    attribute = Attribute("place", "Coordinates")
    assert check_value(attribute, value) == []
    assert normal_form(attribute, value, kind="LabSite") == value
