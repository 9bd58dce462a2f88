"""Sort, count and name the objects that a plan would delete, so that a review can display them."""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from ledger.plan.delete_order import rank_deleted_kinds
from ledger.plan.derived import DERIVED_KINDS
from ledger.plan.describe import escape_name, format_name, format_object
from ledger.plan.model import RemovedObject
from ledger.plan.saved import Resource
from ledger.review.changes import split_numbers


def sort_deletes(resources: Iterable[Resource]) -> list[Resource]:
    """Return the executed deletes among some resources, in the order in which to review them."""
    deletes = [resource for resource in resources if resource.cascade]
    kinds = rank_deleted_kinds(delete.operation for delete in deletes if delete.operation)

    def get_order(delete: Resource) -> tuple[int, list[str | int]]:
        return kinds.index(delete.kind), split_numbers(format_name(delete.identity).casefold())

    return sorted(deletes, key=get_order)


def format_kinds(objects: Iterable[RemovedObject]) -> str:
    """Count objects by kind, as in "1 CoreArtifact, 48 InterfacePhysical"."""
    counts = Counter(item.kind for item in objects)
    return ", ".join(f"{count:,} {escape_name(kind)}" for kind, count in sorted(counts.items()))


def format_member(item: RemovedObject) -> str:
    """Name an object in a cascade. A derived object, such as an artifact, has no key, so its name is used."""
    if item.kind in DERIVED_KINDS and "name" in item.values:
        return format_object(item.kind, {"name": item.values["name"]})
    return format_object(item.kind, item.identity)


def get_removed_attributes(item: RemovedObject) -> dict[str, Any]:
    """Return the last values of an object that its name does not show, sorted by field. Secrets are not masked.

    A derived object, such as an artifact, has no values that a person could have entered.
    """
    if item.kind in DERIVED_KINDS:
        return {}
    return {name: value for name, value in sorted(item.values.items()) if name not in item.identity}
