"""Identify and compare the object types of rows from NetBox and similar APIs.

An id alone does not identify an object. Ids are unique only within a type, and a field such as ``scope`` can point to
objects of several types. The same type can be written as an endpoint (``dcim.sites``) or as a content type
(``dcim.site``).
"""

import re
import sys
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

_OBJECT_URL = re.compile(r"/api/(?:plugins/)?([a-z_-]+)/([a-z0-9_-]+)/[0-9a-f-]+/?$")
_QUALIFIED_NAME = re.compile(r"[a-z_-]+\.[a-z0-9_-]+")
_IRREGULAR_TYPES = {"virtualization.vminterface": "virtualization.interfaces"}


def normalize_endpoint(mapping: str) -> str:
    """Return an endpoint's canonical name: ``dcim/device_types?status=active`` becomes ``dcim.device-types``."""
    resource = mapping.partition("?")[0].strip("/").removesuffix(".csv")
    return resource.replace("/", ".").replace("_", "-")


def parse_url_type(row: Mapping[str, Any]) -> str | None:
    """Return the type in the ``url`` of a row or a nested peer, if it has one."""
    url = row.get("url")
    match = _OBJECT_URL.search(url) if isinstance(url, str) else None
    return sys.intern(f"{match[1]}.{match[2]}") if match else None


def parse_type_name(value: Any) -> str | None:
    """Return a value if it has the form ``app.model``."""
    return value if isinstance(value, str) and _QUALIFIED_NAME.fullmatch(value) else None


@lru_cache(maxsize=1024)
def is_same_type(first: str, second: str) -> bool:
    """Return whether two names denote one type.

    A name without an app, such as ``sites``, fits that model in any app. ``_IRREGULAR_TYPES`` does not apply then, so
    ``interfaces`` does not fit ``virtualization.vminterface``.
    """
    first_app, first_stem = _split_type(first)
    second_app, second_stem = _split_type(second)
    if not first_app or not second_app:
        return first_stem == second_stem
    return normalize_type(first) == normalize_type(second)


@lru_cache(maxsize=1024)
def normalize_type(name: str) -> tuple[str, str]:
    """Return an app and a model that are the same for a content type, its endpoint and that endpoint's path."""
    return _split_type(_IRREGULAR_TYPES.get(name, name))


def _split_type(name: str) -> tuple[str, str]:
    """Return the app, and the stem that the model's singular and plural share.

    Both ``ipam.ip-addresses`` and ``ipam.ipaddress`` give ``("ipam", "ipaddr")``.
    """
    dotted = re.sub("[-_]", "", name.lower()).replace("/", ".")
    app, _, model = dotted.rpartition(".")
    return app, model.rstrip("eisy")
