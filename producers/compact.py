"""Compact copies of the frozen models that a plan holds for every object."""

from __future__ import annotations

from functools import cache
from typing import Any, TypeVar

from pydantic import BaseModel

_Model = TypeVar("_Model", bound=BaseModel)


def copy_compactly(model: _Model, **update: Any) -> _Model:
    """Return a copy with the fields in ``update`` replaced, without validation.

    Pydantic gives each instance its own set of field names, which is half of its size. These copies share one.
    """
    return type(model).model_construct(_share_names(frozenset(model.model_fields_set)), **(vars(model) | update))


@cache
def _share_names(names: frozenset[str]) -> set[str]:
    return set(names)
