"""Parse the arguments with which a user selects an object in any command.

All of these forms select the same interface::

    "sw1 / eth0"                        the name, in upper or lower case
    eth0                                the last part or parts of the name
    InterfacePhysical "sw1 / eth0"      the kind and the name, as one or two arguments
    "InterfacePhysical 'sw1 / eth0'"    the form that the commands print
    name=eth0 device=sw1                the identifying fields, as one or several arguments
    18a3f0c2-...                        the node id

:func:`parse_selector` parses these forms. :class:`ObjectIndex` then finds the object in a plan or in a list of
conflicts. To search the ledger instead, use ``ledger.audit.history.lookup``, which also matches former names and
field values.
"""

import json
import re
import shlex
from collections import defaultdict
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from ledger.core.errors import UsageError
from ledger.core.text import with_close_match
from ledger.plan.canonical import canonical_identity
from ledger.plan.describe import escape_name, format_name, is_reference
from ledger.plan.errors import UnserializablePayloadValueError

Identity = Mapping[str, Any]

UNSTORABLE = re.compile(r"[\x00\ud800-\udfff]")
"""The characters that PostgreSQL refuses in a text, and that no name can therefore contain."""

_KIND = re.compile(r"[A-Z][A-Za-z0-9]+")
_PAIR = re.compile(r"[\w.]+=")


class _Named(Protocol):
    @property
    def name(self) -> str: ...


@dataclass(frozen=True, slots=True)
class ObjectSelector:
    """How a user has named one object.

    Attributes:
        kind: The kind, if it was given.
        name: A node id, a whole name, the last parts of a name, such as ``MX80`` for ``Juniper / MX80``, or a value.
        identity: Some or all fields of an identity. ``site`` matches any value in the identity of a peer, and
            ``site.name`` only its name.
    """

    kind: str | None = None
    name: str = ""
    identity: Identity = field(default_factory=dict)

    def to_term(self) -> str:
        """Return the text from which ``parse_selector`` gets the same name and identity."""
        return self.name or json.dumps(canonical_identity(self.identity, kind=""), ensure_ascii=False)

    def list_readings(self) -> list[ObjectSelector]:
        """Return this selector, followed by any reading of its name as several terms, such as ``DcimDevice sw1``.

        Names can contain spaces, so both readings are possible. The caller uses the first reading that matches an
        object.
        """
        first_word, _, rest = self.name.partition(" ")
        has_kind = bool(rest and _KIND.fullmatch(first_word)) and self.kind in (None, first_word)
        kind, text = (first_word, rest) if has_kind else (self.kind, self.name)
        terms = _split_terms(text)
        if not has_kind and len(terms) == 1:
            return [self]
        try:
            return [self, replace(parse_selector(terms), kind=kind)]
        except UsageError:  # A name can look like broken JSON.
            return [self, ObjectSelector(kind, terms[0])] if len(terms) == 1 and terms[0] else [self]

    def __str__(self) -> str:
        return escape_name(self.name) if self.name else format_name(self.identity, kind=self.kind or "")


def parse_selector(terms: Sequence[str | Identity]) -> ObjectSelector:
    """Parse an optional kind, followed by a name, a node id, an identity or ``FIELD=VALUE`` pairs.

    An identity is a mapping, or the text of a JSON object.

    Raises:
        UsageError: The terms have none of these forms.
    """
    if not terms or any(isinstance(term, str) and (not term or UNSTORABLE.search(term)) for term in terms):
        raise _build_usage_error("The name of the object is empty or has an invalid character.")
    kind = None
    if len(terms) > 1 and isinstance(terms[0], str) and "=" not in terms[0]:
        kind, terms = terms[0], terms[1:]
    first = terms[0]
    if len(terms) > 1:
        return ObjectSelector(kind, identity=_parse_pairs([str(term) for term in terms]))
    if not isinstance(first, str):
        return select_identity(kind, first)
    if first.lstrip().startswith("{"):
        return select_identity(kind, _parse_json(first))
    # A name can contain "=" too, so keep both readings.
    return ObjectSelector(kind, first, _parse_pairs([first]) if "=" in first[1:] else {})


def _split_terms(text: str) -> list[str]:
    """Return the ``FIELD=VALUE`` pairs of a text, or else the one name in it, without what ``format_object`` adds."""
    with suppress(ValueError):  # A quote is not closed.
        words = shlex.split(text)
        if len(words) > 1 and all(_PAIR.match(word) for word in words):
            return words
    if text.startswith("'") and text.endswith("'"):
        return [text[1:-1]]
    decoded = _parse_json(text)
    return [decoded if isinstance(decoded, str) else text.removeprefix("with id ")]


def join_terms(arguments: Sequence[str], kinds: Container[str]) -> list[str]:
    """Return one term for each object in the arguments. A kind and consecutive pairs belong to one object."""
    groups: list[list[str]] = []
    for argument in arguments:
        last = groups[-1] if groups else []
        follows_kind = len(last) == 1 and last[0] in kinds
        continues_pairs = bool(last and _PAIR.match(last[-1]) and _PAIR.match(argument))
        if follows_kind or continues_pairs:
            last.append(argument)
        else:
            groups.append([argument])
    terms = []
    for group in groups:
        has_several_pairs = len(group) > 1 and bool(_PAIR.match(group[-2]))
        terms.append(shlex.join(group) if has_several_pairs else " ".join(group))
    return terms


def select_identity(kind: str | None, identity: Any) -> ObjectSelector:
    """Return the selector for a decoded identity, or raise ``UsageError``. ``{"id": ...}`` gives a node id."""
    if not isinstance(identity, Mapping) or not identity:
        raise _build_usage_error("The identity is not a JSON object with at least one field.")
    _require_storable(identity)
    if list(identity) == ["id"]:
        return ObjectSelector(kind, name=str(identity["id"]))
    return ObjectSelector(kind, identity=identity)


def _parse_pairs(pairs: Sequence[str]) -> dict[str, Any]:
    identity: dict[str, Any] = {}
    for pair in pairs:
        path, equals, text = pair.partition("=")
        if not equals or not path or path in identity:
            raise _build_usage_error(f"'{escape_name(pair)}' is not a FIELD=VALUE pair, or repeats a field.")
        value = _parse_json(text)
        identity[path] = value if is_reference(value) else text
    _require_storable(identity)
    return identity


def _require_storable(identity: Identity) -> None:
    """Refuse the values that no plan can contain. Call it after decoding, because a JSON escape can hide one."""
    try:
        canonical_identity(identity, kind="")
    except UnserializablePayloadValueError:
        raise _build_usage_error("The identity has an invalid character or value.") from None


def _parse_json(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError, RecursionError:
        return None


def _build_usage_error(message: str) -> UsageError:
    return UsageError(
        message, next_action='name one object, such as `sw1`, `"Juniper / MX80"` or `DcimDevice name=sw1`'
    )


# Matching


def match_name[NamedT: _Named](name: str, candidates: Sequence[NamedT]) -> list[NamedT]:
    """Return the candidates with this name, or else those whose name ends with it. The exact case is preferred."""
    folded = name.casefold()
    exact = [item for item in candidates if item.name == name]
    other_case = [item for item in candidates if item.name.casefold() == folded]
    last_parts = [item for item in candidates if item.name.endswith(f" / {name}")]
    last_parts_in_other_case = [item for item in candidates if item.name.casefold().endswith(f" / {folded}")]
    return exact or other_case or last_parts or last_parts_in_other_case


def has_fields(identity: Identity, wanted: Identity) -> bool:
    """Return whether an identity has the fields of a selector's identity, among others."""
    for path, expected in wanted.items():
        value: Any = identity
        for name in path.split("."):
            fields = value["identity"] if is_reference(value) else value
            value = fields.get(name) if isinstance(fields, Mapping) else None
        is_match = value == expected or expected in list(iter_leaves(value))
        if not is_match:
            return False
    return True


def iter_leaves(value: Any) -> Iterator[str]:
    """Yield the values in a field of an identity as a user would type them, following references."""
    if is_reference(value):
        for inner in value["identity"].values():
            yield from iter_leaves(inner)
    elif isinstance(value, str):
        yield value
    elif isinstance(value, int | float):
        yield json.dumps(value)


@dataclass(frozen=True, slots=True)
class _Entry[T]:
    item: T
    kind: str
    name: str
    identity: Identity


class ObjectIndex[T]:
    """Finds items, such as changes or conflicts, by the object that they are about.

    ``expand_kind`` returns the kinds that a kind in a term stands for. With a schema, a generic stands for several.
    """

    def __init__(self, expand_kind: Callable[[str], Container[str]] = lambda kind: (kind,)) -> None:
        self._expand_kind = expand_kind
        self._entries: list[_Entry[T]] = []
        self._by_id: dict[str, list[_Entry[T]]] = defaultdict(list)
        self._by_last_part: dict[str, list[_Entry[T]]] = defaultdict(list)

    def add(self, item: T, *, kind: str, name: str, identity: Identity, object_id: str | None) -> None:
        """Add an item. ``name`` is as ``format_name`` gives it."""
        entry = _Entry(item, kind, name, identity)
        self._entries.append(entry)
        self._by_last_part[_fold_last_part(name)].append(entry)
        known_id = object_id or identity.get("id")
        if known_id:
            self._by_id[str(known_id)].append(entry)

    def find(self, term: str) -> list[T]:
        """Return the items of all objects that match a term. The caller decides whether several matches are allowed."""
        try:
            selector = parse_selector([term])
        except UsageError:
            selector = ObjectSelector(name=term)  # A name can look like broken JSON.
        for reading in selector.list_readings():
            if entries := self._match(reading):
                return [entry.item for entry in entries]
        return []

    def with_close_match(self, term: str) -> str:
        """Return an unmatched term, followed by the suggestion of a similar name."""
        names = set()
        for entry in self._entries:
            names.update([entry.name, f"{entry.kind} {entry.name}"])
        return with_close_match(term, sorted(names))

    def _match(self, selector: ObjectSelector) -> list[_Entry[T]]:
        kinds = None if selector.kind is None else self._expand_kind(selector.kind)

        def filter_kinds(entries: Sequence[_Entry[T]]) -> list[_Entry[T]]:
            return [entry for entry in entries if kinds is None or entry.kind in kinds]

        with_id = filter_kinds(self._by_id.get(selector.name, ()))
        with_name = match_name(selector.name, filter_kinds(self._by_last_part.get(_fold_last_part(selector.name), ())))
        if with_id or with_name or not selector.identity:
            return with_id or with_name
        return [entry for entry in filter_kinds(self._entries) if has_fields(entry.identity, selector.identity)]


def _fold_last_part(name: str) -> str:
    return name.rpartition(" / ")[2].casefold()
