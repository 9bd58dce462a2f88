"""A schema for the lab whose attributes can be renamed."""

from dataclasses import replace
from typing import Any

from tests.support.harness.lab import BY_NAME, NAME, Lab
from tests.support.plans.sandbox_schema import attribute, kind


def build_schema(**ids: str) -> dict[str, Any]:
    """Return a schema in which some attributes have ids. Moving an id to another attribute imitates a rename."""
    names = ("note", "community", "mtu")
    host = kind("Host", [NAME, *map(attribute, names)], hfid=BY_NAME, generics=["LabDevice"]) | {"id": "host"}
    generic = kind("Device", [attribute(name, id=ids.get(name)) for name in names])
    return {"nodes": [host], "generics": [generic]}


def change_schema(lab: Lab, **ids: str) -> None:
    store = lab.pipeline.sandbox.store
    store.model = replace(store.model, document=build_schema(**ids))
