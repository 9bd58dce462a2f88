"""Builders of the kinds that tests of ``init`` map to."""

from typing import Any

from tests.support.plans.lab_schema import attribute, node
from tests.support.plans.netbox_rows import Row


def kind(name: str, *fields: Row, key: tuple[str, ...] = ("name__value",), **more: Any) -> Row:
    """Return the kind ``Acme<name>``, which has a name and the given attributes and relationships."""
    attributes = [attribute("name"), *(item for item in fields if "peer" not in item)]
    relationships = [item for item in fields if "peer" in item]
    constraints = [[path.removesuffix("__name__value") for path in key]]
    definition = node("Acme", name, attributes=attributes, relationships=relationships, hfid=list(key))
    return definition | {"uniqueness_constraints": constraints, **more}


def dropdown(name: str, *choices: str, **more: Any) -> Row:
    """Return an optional dropdown."""
    return attribute(name, "Dropdown", choices=[{"name": choice} for choice in choices], **{"optional": True, **more})
