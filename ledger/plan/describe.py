"""Format objects and values for error messages and plan reviews.

Plans are untrusted, so names and values are escaped and truncated, and secret values are masked (G12).
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeGuard

from ledger.core.diffs import list_excerpts
from ledger.core.schema import DestinationSchema
from ledger.core.secret_names import (
    is_community,
    is_enable_password,
    is_plain_key,
    is_secret_name,
    lists_bgp_communities,
)
from ledger.core.text import escape_text, format_count, join_examples, join_phrases, shorten_text

SENSITIVE = "(sensitive)"
MAX_VALUE_LENGTH = 120
"""The number of characters after which a value is truncated."""

MAX_NAME_LENGTH = 300
"""The number of characters after which a name or id is truncated."""

MAX_PARTS = 1_000
"""The maximum number of fields or peers on one line."""

_MAX_EXACT_LENGTH = 1_000
_MAX_EXCERPTS_LENGTH = 3_000
_MAX_FIELD_NAMES = 5
_MAX_REPR_LENGTH = 80
_SHORT_ID_LENGTH = 8
_DEFAULT_NAMESPACE = {"identity": {"name": "default"}, "peer_kind": "IpamNamespace"}
_HIDDEN_SPACE = re.compile(r"^ | $|(?<= ) ")
"""A space that a reader would miss: at either end of a name, or after another one."""

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,299}")


@dataclass(frozen=True, slots=True)
class SecretFields:
    """The rule that decides which fields are masked: those that look secret, and the passwords of the schema."""

    schema: DestinationSchema | None = None

    def is_secret(self, kind: str, field: str, value: Any) -> bool:
        """Return whether the value of ``kind.field`` must be masked."""
        return self._is_password(kind, field) or looks_secret(field, value)

    def is_secret_identifier(self, kind: str, field: str, value: Any) -> bool:
        """Return whether a part of an identity must be masked. An identifier is not masked for being named ``key``."""
        return self._is_password(kind, field) or (looks_secret(field, value) and not is_plain_key(field))

    def _is_password(self, kind: str, field: str) -> bool:
        definition = self.schema.kinds.get(kind) if self.schema is not None else None
        attribute = definition.attributes.get(field) if definition is not None else None
        return attribute is not None and attribute.is_secret


def looks_secret(field: str, value: Any) -> bool:
    """Return whether a field is named like a secret, and does not hold a BGP community.

    An SNMP community is a password, whereas a reviewer must see a BGP community. If the name does not say which of the
    two a field holds, as with ``community``, the form of its value decides.
    """
    if is_secret_name(field) or is_enable_password(field, value):
        return True
    return is_community(field) and not _has_only_bgp_communities(value)


def _has_only_bgp_communities(value: Any) -> bool:
    if isinstance(value, list):
        return all(map(_has_only_bgp_communities, value))
    if isinstance(value, str):
        return lists_bgp_communities(value)
    if is_reference(value):
        return "bgp" in value["peer_kind"].lower() or _has_only_bgp_communities(list(value["identity"].values()))
    return value is None


def is_reference(value: Any) -> TypeGuard[Mapping[str, Any]]:
    """Return whether a value has the form ``{"identity": ..., "peer_kind": ...}``."""
    return (
        isinstance(value, Mapping)
        and set(value) == {"identity", "peer_kind"}
        and isinstance(value["identity"], Mapping)
        and isinstance(value["peer_kind"], str)
    )


def has_peers(value: Any) -> bool:
    """Return whether a value is a reference, or a list of one or more references."""
    if isinstance(value, list):
        return bool(value) and all(map(is_reference, value))
    return is_reference(value)


def find_parent_reference(identity: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Return the first reference in an identity, such as a port's device. The default IP namespace does not count."""
    for value in identity.values():
        if is_reference(value) and value != _DEFAULT_NAMESPACE:
            return value
    return None


def escape_name(text: str) -> str:
    """Escape and truncate a name or id."""
    return shorten_text(text, MAX_NAME_LENGTH)


def format_name(identity: Mapping[str, Any], *, kind: str = "", secrets: SecretFields | None = None) -> str:
    """Return the name that a person would say, such as ``Juniper / MX80`` or ``fra-edge-1 / xe-0/0/1``.

    The names of peers come first, then ``name``, then the other values. The default IP namespace is left out, and an
    object without a key is named by the end of its id. The result is escaped and truncated, and secrets are masked.
    Pass ``kind`` and ``secrets`` to mask the schema's passwords too, whatever their names.
    """
    parts = _list_name_parts(kind, identity, secrets or SecretFields())
    return escape_name(" / ".join(parts)) or "(unnamed)"


def is_same_name(stated: Mapping[str, Any], found: Mapping[str, Any]) -> bool:
    """Return whether the name in a plan matches the real name. The plan may prefix a parent, as in ``ams / sw1``."""
    stated_name, found_name = format_name(stated), format_name(found)
    return stated_name == found_name or stated_name.endswith(f" / {found_name}")


def _list_name_parts(kind: str, identity: Mapping[str, Any], secrets: SecretFields) -> list[str]:
    if _is_keyless(identity):
        object_id = str(identity["id"])
        if object_id.startswith("#"):  # A new object has the name that its document gives it.
            return [object_id]
        # Infrahub's ids start with a timestamp, so objects that were created together differ only at the end.
        return ["#" + object_id[-_SHORT_ID_LENGTH:]]
    peer_names: list[str] = []
    values: list[str] = []
    for field in sorted(identity, key=_get_name_order):
        value = identity[field]
        if value in (None, "", _DEFAULT_NAMESPACE) or _is_row_position(field, value):
            continue
        if secrets.is_secret_identifier(kind, field, value):
            values.append(SENSITIVE)
        elif is_reference(value):
            peer_names.extend(_list_name_parts(value["peer_kind"], value["identity"], secrets))
        elif _is_unresolved_reference(value):
            peer_names.extend(value[0]["unique_id"].split("__"))
        elif isinstance(value, str):
            values.append(_HIDDEN_SPACE.sub(r"\\u0020", value))
        else:
            values.append(format_value(_mask_parts(value, secrets)))
    return peer_names + values


def _is_unresolved_reference(value: Any) -> bool:
    """Return whether a part of an identity is the name by which a skipped row refers to an object."""
    if not isinstance(value, list) or len(value) != 1 or not isinstance(value[0], Mapping):
        return False
    return isinstance(value[0].get("unique_id"), str)


def _is_row_position(field: str, value: Any) -> bool:
    """Return whether a part of an identity is the position that a plan records for a skipped row without an id.

    The position counts only data rows, so it would contradict the spreadsheet's row number in the message beside it.
    """
    return field == "_source_id" and str(value).startswith("row ")


def _get_name_order(field: str) -> tuple[bool, bool, str]:
    """Sort ``name`` first, and the end of a range after its start."""
    return field != "name", field.startswith("end"), field


def short_repr(value: object) -> str:
    """Return a short, escaped form of a scalar, or the type of any other value. Never pass a secret."""
    if value is None:
        return "null"
    if not isinstance(value, str | int | float):
        return type(value).__name__
    text = ascii(value)
    return text if len(text) <= _MAX_REPR_LENGTH else f"{text[: _MAX_REPR_LENGTH - 3]}..."


def quote_name(text: str) -> str:
    """Quote a valid name. Describe any other text by its length, because it may be a secret (G12)."""
    return repr(text) if _NAME.fullmatch(text) else f"<invalid name of {len(text):,} characters>"


def format_object(kind: str, identity: Mapping[str, Any], *, secrets: SecretFields | None = None) -> str:
    """Format an object as ``DcimDeviceType 'Juniper / MX80'``.

    An object without a key is shown with its whole id, so that the reader can look it up.
    """
    if _is_keyless(identity):
        return f"{escape_name(kind)} with id {escape_name(str(identity['id']))}"
    return quote_object(kind, format_name(identity, kind=kind, secrets=secrets))


def quote_object(kind: str, name: str) -> str:
    """Format an object whose name :func:`format_name` has already formatted."""
    return f"{escape_name(kind)} {_quote(name)}"


def format_objects(
    objects: Iterable[tuple[str, Mapping[str, Any]]], *, secrets: SecretFields | None = None
) -> list[str]:
    """Format objects, given as kind and identity, that the reader must tell apart. See :func:`format_values`."""
    references = [{"identity": identity, "peer_kind": kind} for kind, identity in objects]
    return format_values("", "", references, secrets=secrets)


def format_value(value: Any, *, limit: int | None = MAX_VALUE_LENGTH) -> str:
    """Format peers by name, and any other value as JSON, so that ``1``, ``"1"``, ``""`` and ``null`` look different."""
    return _format_peers(value, SecretFields()) if _has_peers(value) else _format_json(value, limit)


def is_truncated(value: Any) -> bool:
    """Return whether :func:`format_value` shows only the start of a value."""
    return not _has_peers(value) and len(json.dumps(value, ensure_ascii=False)) > MAX_VALUE_LENGTH


def format_pair(old: Any, new: Any) -> tuple[str, str]:
    """Format two values on one line each. If either is long, show the places where they differ. Nothing is masked."""
    is_long = is_truncated(old) or is_truncated(new)
    if is_long and old is not None and new is not None:
        excerpts = list_excerpts(format_value(old, limit=None), format_value(new, limit=None))
        if excerpts:
            before, after = (shorten_text(" ".join(side), _MAX_EXCERPTS_LENGTH) for side in zip(*excerpts, strict=True))
            return before, after
    return format_value(old), format_value(new)


def format_field(kind: str, field: str, value: Any, *, secrets: SecretFields | None = None) -> str:
    """Format the value of a field, masking secrets at any depth."""
    secrets = secrets or SecretFields()
    if secrets.is_secret(kind, field, value):
        return SENSITIVE
    return _format_peers(value, secrets) if _has_peers(value) else format_value(_mask_parts(value, secrets))


def format_values(kind: str, field: str, values: Sequence[Any], *, secrets: SecretFields | None = None) -> list[str]:
    """Format values of a field that the reader must tell apart, such as the old and the new one.

    A name leaves out field names and the kinds of peers, so different values can look the same. Such values are shown
    as JSON instead. For two long values, only the parts that differ are shown.
    """
    texts = [format_field(kind, field, value, secrets=secrets) for value in values]
    if len(values) == 2 and SENSITIVE not in texts and any(map(is_truncated, values)):
        old, new = (mask_value(field, value, kind=kind, secrets=secrets) for value in values)
        if old == new and list_nested_secrets(values[0]) != list_nested_secrets(values[1]):
            return [SENSITIVE, SENSITIVE]
        return list(format_pair(old, new))
    if len(set(texts)) == len(texts):
        return texts
    masked = [mask_value(field, value, kind=kind, secrets=secrets) for value in values]
    exact_texts = [_format_json(value, _MAX_EXACT_LENGTH) for value in masked]
    meanings: dict[str, set[str]] = defaultdict(set)  # The different values that each text stands for.
    for text, exact in zip(texts, exact_texts, strict=True):
        meanings[text].add(exact)
    return [text if len(meanings[text]) == 1 else exact for text, exact in zip(texts, exact_texts, strict=True)]


def format_field_names(names: Sequence[str]) -> str:
    """Return a phrase such as "`mtu` and `speed`". A long list ends with the number of names that it omits."""
    phrases = [f"`{escape_name(name)}`" for name in names[:_MAX_FIELD_NAMES]]
    if omitted := len(names) - len(phrases):
        phrases.append(format_count(omitted, "more field"))
    return join_phrases(phrases)


def format_fields(kind: str, values: Mapping[str, Any]) -> str:
    """Format values by field name as ``mtu=9000, site=LocationSite 'dc1'``, masking secrets."""
    names = sorted(values)
    parts = [f"{escape_name(name)}={format_field(kind, name, values[name])}" for name in names[:MAX_PARTS]]
    return join_examples(parts, len(names), last_separator=", … ")


def mask_value(field: str, value: Any, *, kind: str = "", secrets: SecretFields | None = None) -> Any:
    """Return the value of a field, with secrets masked at any depth: in JSON, and in the identities of peers."""
    secrets = secrets or SecretFields()
    if secrets.is_secret(kind, field, value):
        return SENSITIVE
    return _mask_parts(value, secrets)


def mask_identity(
    identity: Mapping[str, Any], *, kind: str = "", secrets: SecretFields | None = None
) -> dict[str, Any]:
    """Return an identity with its secret parts masked, as they are in the object's name."""
    secrets = secrets or SecretFields()
    masked = {}
    for field, value in identity.items():
        masked[field] = SENSITIVE if secrets.is_secret_identifier(kind, field, value) else _mask_parts(value, secrets)
    return masked


def _mask_parts(value: Any, secrets: SecretFields) -> Any:
    if is_reference(value):
        identity = mask_identity(value["identity"], kind=value["peer_kind"], secrets=secrets)
        return {"identity": identity, "peer_kind": value["peer_kind"]}
    if isinstance(value, list):
        return [_mask_parts(item, secrets) for item in value]
    if isinstance(value, Mapping):
        return {key: mask_value(str(key), item, secrets=secrets) for key, item in value.items()}
    return value


def mask_fields(values: Mapping[str, Any], *, kind: str = "", secrets: SecretFields | None = None) -> dict[str, Any]:
    """Return values by field name, with secrets masked."""
    return {name: mask_value(name, value, kind=kind, secrets=secrets) for name, value in values.items()}


def mask_json(value: Any) -> Any:
    """Mask what a JSON value has under keys that are named like a secret, at any depth. Texts are not searched."""
    return _mask_parts(value, SecretFields())


def list_nested_secrets(value: Any) -> list[Any]:
    """Return the secrets that :func:`mask_json` hides in a value, excluding peers, in a deterministic order."""
    secrets = []
    pending = [value]  # Source data can be nested too deeply for recursion.
    while pending:
        item = pending.pop()
        if isinstance(item, list):
            pending += item
        elif isinstance(item, Mapping) and not is_reference(item):
            for key in sorted(item, key=str):
                if looks_secret(str(key), item[key]):
                    secrets.append(item[key])
                else:
                    pending.append(item[key])
    return secrets


def _quote(name: str) -> str:
    """Quote a name, so that a quotation mark inside the name cannot end the quotation."""
    if "'" not in name:
        return f"'{name}'"
    return json.dumps(name, ensure_ascii=False)


def _is_keyless(identity: Mapping[str, Any]) -> bool:
    return list(identity) == ["id"]


def _has_peers(value: Any) -> bool:
    if isinstance(value, list):
        return bool(value) and all(is_reference(item) for item in value)
    return is_reference(value)


def _format_peers(value: Any, secrets: SecretFields) -> str:
    if is_reference(value):
        return format_object(value["peer_kind"], value["identity"], secrets=secrets)
    peers = [_format_peers(item, secrets) for item in value[:MAX_PARTS]]
    return f"[{join_examples(peers, len(value), last_separator=', … ')}]"


def _format_json(value: Any, limit: int | None) -> str:
    text = json.dumps(value, ensure_ascii=False, sort_keys=True)
    if limit is not None and len(text) > limit:
        return f"{escape_text(text[:limit])}… ({len(text):,} characters)"
    return escape_text(text)
