"""Mask secrets in query results and error messages, using the rules in :mod:`ledger.plan.describe` (ADR 0094).

A pydantic model that contains field values inherits from :class:`Maskable`. Output for the dashboard, the API, the
audit report and the change feed is masked through these models. :func:`mask_result` finds and masks them at any depth
in a result.

Infrahub's error messages can quote a refused value: "Tulip-4471 must conform with the regex: '^x' at enable_pw". A
message can also quote the whole input in Python syntax, or omit the middle of a long value. :func:`mask_quotes`
therefore searches for fragments of each secret, in both plain and escaped form.
"""

import dataclasses
import json
import re
from abc import abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby
from typing import Any, Self, cast

from pydantic import BaseModel

from ledger.core.models import View
from ledger.core.text import escape_text
from ledger.plan.describe import (
    SENSITIVE,
    has_peers,
    list_nested_secrets,
    mask_fields,
    mask_identity,
    mask_value,
)

_PIECE_LENGTH = 8
"""The shortest fragment of a secret that is masked. A shorter secret is masked only as a whole word."""

_MAX_TEXT_LENGTH = 200_000
"""The rest of a text is dropped, so that a huge response does not hold up the writer."""


class Maskable(View):
    """A read model that contains field values, which may be secret."""

    @abstractmethod
    def mask(self) -> Self:
        """Return a copy with secrets masked."""


def mask_result[T](result: T) -> T:
    """Return a result with every :class:`Maskable` in it masked. A part that has none is not copied."""
    return cast(T, _mask_item(result))


def _mask_item(item: Any) -> Any:
    if isinstance(item, Maskable):
        return item.mask()
    changed = {}
    for key, part in _list_parts(item):
        masked = _mask_item(part)
        if masked is not part:
            changed[key] = masked
    return _replace_parts(item, changed) if changed else item


def _list_parts(item: Any) -> Iterable[tuple[Any, Any]]:
    if isinstance(item, BaseModel):
        return vars(item).items()
    if isinstance(item, dict):
        return item.items()
    if isinstance(item, list | tuple):
        return enumerate(item)
    if dataclasses.is_dataclass(type(item)):
        return [(field.name, getattr(item, field.name)) for field in dataclasses.fields(item)]
    return ()


def _replace_parts(item: Any, changed: dict[Any, Any]) -> Any:
    if isinstance(item, BaseModel):
        return item.model_copy(update=changed)
    if isinstance(item, dict):
        return item | changed
    if isinstance(item, list | tuple):
        build = getattr(item, "_make", type(item))  # A named tuple has that method.
        return build(changed.get(index, part) for index, part in enumerate(item))
    return dataclasses.replace(item, **changed)


def mask_operation_line(line: str) -> dict[str, Any]:
    """Return the record of a plan's operation, with secrets masked."""
    record: dict[str, Any] = json.loads(line)
    record["identity"] = mask_identity(record["identity"])
    if record.get("payload"):
        record["payload"] = mask_fields(record["payload"])
    for link in record.get("relationships") or ():
        link["peers"] = [_mask_peer(link["field"], link["peer_kind"], peer) for peer in link["peers"]]
    for removed in record.get("cascade") or ():
        removed["identity"] = mask_identity(removed["identity"])
        removed["values"] = mask_fields(removed["values"])
        identities = removed.get("peer_identities", {})
        for field, kinds in removed["links"].items():
            for node_id in kinds.keys() & identities.keys():
                identities[node_id] = _mask_peer(field, kinds[node_id], identities[node_id])
    return record


def _mask_peer(field: str, kind: str, identity: Mapping[str, Any]) -> Any:
    masked = mask_value(field, {"identity": identity, "peer_kind": kind})
    return dict.fromkeys(identity, SENSITIVE) if masked == SENSITIVE else masked["identity"]


# Texts


def mask_quotes(text: str, fields: Iterable[tuple[str, Any]]) -> str:
    """Mask the secrets that a text quotes. ``fields`` lists the candidates, as pairs of field name and value."""
    spellings: set[str] = set()
    for field, value in fields:
        if not has_peers(value):  # A peer is sent by its id.
            spellings.update(_iter_spellings(list_nested_secrets({field: value})))
    if not spellings:
        return text

    text = text[:_MAX_TEXT_LENGTH]
    hidden = _find_quotes(text, spellings)
    parts = []
    for is_hidden, indexes in groupby(range(len(text)), hidden.__contains__):
        parts.append(SENSITIVE if is_hidden else "".join(text[index] for index in indexes))
    return "".join(parts)


def _iter_spellings(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping):
        yield from _iter_spellings(list(value.values()))
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _iter_spellings(item)
    elif value not in (None, "") and not isinstance(value, bool):
        text = str(value)
        yield from (text, escape_text(text))
        for quoted in (repr(text), json.dumps(text), json.dumps(text, ensure_ascii=False)):
            yield quoted[1:-1]


def _find_quotes(text: str, spellings: Iterable[str]) -> set[int]:
    """Return the indexes of the characters that belong to a quote."""
    hidden: set[int] = set()
    pieces: set[str] = set()
    for spelling in spellings:
        if len(spelling) >= _PIECE_LENGTH:
            pieces.update(_iter_pieces(spelling))
            continue
        for match in re.finditer(rf"(?<!\w){re.escape(spelling)}(?!\w)", text):
            hidden.update(range(*match.span()))
    for start, piece in enumerate(_iter_pieces(text)):
        if piece in pieces:
            hidden.update(range(start, start + _PIECE_LENGTH))
    return hidden


def _iter_pieces(text: str) -> Iterator[str]:
    for start in range(len(text) - _PIECE_LENGTH + 1):
        yield text[start : start + _PIECE_LENGTH]
