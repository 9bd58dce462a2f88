"""Find objects in the ledger by name, identifying fields, node id or field value.

Former names and former values match too.
"""

import difflib
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from ledger.audit.history.found_values import read_found_values
from ledger.core.errors import NotFoundError
from ledger.core.text import with_close_match
from ledger.plan.canonical import object_key
from ledger.plan.describe import escape_name, format_name, format_object, is_reference, looks_secret
from ledger.plan.selectors import (
    UNSTORABLE,
    Identity,
    ObjectSelector,
    has_fields,
    iter_leaves,
    match_name,
    parse_selector,
)
from ledger.store.history import NameMatch, Node, ValueMatch
from ledger.store.ledger import Ledger

Notify = Callable[[str], None]
"""A callback that shows a sentence to the user."""


_MAX_SUGGESTIONS = 3
_MAX_RENAMED_PEERS = 10
_MAX_NAMES = 200
_MAX_IDENTITIES = 5000
_OBJECT_KEY = re.compile(r"[0-9a-f]{64}")


class AmbiguousNameError(NotFoundError):
    """A name or a value matches several unrelated objects. ``candidates`` has them, up to a few hundred."""

    def __init__(self, message: str, *, next_action: str, candidates: Sequence[Node]) -> None:
        super().__init__(message, next_action=next_action)
        self.candidates = candidates


def _build_ambiguous_error(clause: str, candidates: Sequence[Node]) -> AmbiguousNameError:
    examples = _format_nodes(candidates[:_MAX_SUGGESTIONS])
    return AmbiguousNameError(
        f"{clause}, such as {examples}.",
        next_action="give the kind and the whole name, or the object's id",
        candidates=candidates,
    )


async def search_nodes(
    ledger: Ledger, text: str, *, kind: str | None = None, binding_id: int | None = None, limit: int = 20
) -> list[NameMatch]:
    """Return the objects that have, or had, every word of ``text`` in a name, or that have it as their node id.

    Case is ignored. Whole names come first, and deleted objects and former names come last among equals.
    """
    words = text.split()
    if not words or UNSTORABLE.search(text):
        return []
    binding_ids = None if binding_id is None else [binding_id]
    matches = await _match_id(ledger, binding_ids, kind, text.strip())
    # Read more names than needed, because one object can match with several.
    matches += await ledger.history.match_names(binding_ids, kind, name_parts=words, limit=limit * 3)
    return _keep_first_per_node(matches)[:limit]


async def search_values(
    ledger: Ledger,
    text: str,
    *,
    kind: str | None = None,
    field: str | None = None,
    binding_ids: Sequence[int] | None = None,
    limit: int = 20,
) -> list[ValueMatch]:
    """Return the objects that have, or had, ``text`` as the whole value of a field. Present values come first.

    A field that a review would mask is never matched, so that a search cannot confirm a guessed secret (G12).
    """
    if not text.strip() or UNSTORABLE.search(text):
        return []
    secret_fields: set[str] = set()
    while True:
        # Read more fields than needed, because one object can match with several.
        matches = await ledger.history.match_values(
            binding_ids, kind, text, field=field, excluded_fields=secret_fields, limit=limit * 3
        )
        found = {match.field for match in matches if looks_secret(match.field, text)}
        if not found:
            break
        secret_fields |= found  # Ask again without them, because they may have crowded out other fields.
    return await _apply_found_values(ledger, _keep_first_per_node(matches)[:limit], text)


async def _apply_found_values(ledger: Ledger, matches: Sequence[ValueMatch], text: str) -> list[ValueMatch]:
    """Correct ``is_former``, which is based on the last write, if a run has since found a different value."""
    node_ids = defaultdict(list)
    for match in matches:
        node_ids[match.node.binding_id].append(match.node.key)
    histories = {binding_id: await read_found_values(ledger, binding_id, ids) for binding_id, ids in node_ids.items()}

    corrected = []
    for match in matches:
        found = histories[match.node.binding_id][match.node.key].current.get(match.field)
        is_former = match.is_former
        if found is not None:
            is_former = found.value is None or str(found.value).lower() != text.lower()
        corrected.append(match._replace(is_former=is_former))
    return sorted(corrected, key=lambda match: (match.node.is_deleted, match.is_former))


async def get_node(ledger: Ledger, binding_id: int, key: str) -> Node:
    """Return the object with a node id, or the one that has or last had an object key, which is given in hex.

    Raises:
        NotFoundError: The ledger has no such object.
    """
    nodes = [match.node for match in await _match_id(ledger, [binding_id], None, key)]
    if not nodes and not UNSTORABLE.search(key):
        nodes = await ledger.notes.find_rejected_objects([binding_id], key=key, limit=1)
    if not nodes:
        raise NotFoundError(f"The ledger has no object {escape_name(key)}.", next_action="search for it by name")
    return nodes[0]


async def find_nodes(
    ledger: Ledger, binding_ids: Sequence[int], selector: ObjectSelector, notify: Notify | None = None
) -> list[Node]:
    """Return every object that has had the selected name. The one that has it now comes first.

    There are several if the name exists on several bindings, or has passed from one object to another. If no
    object has had the name, it is taken for a value, such as a serial number, and ``notify`` is told so. The last
    resort is an object that only a rejected plan names.

    Raises:
        AmbiguousNameError: The selector fits different names, or is a value of different objects.
        NotFoundError: No object matches. The message suggests a similar kind or name.
    """
    readings = selector.list_readings()
    for reading in readings:
        if nodes := await _find_by_name(ledger, binding_ids, reading):
            return nodes
    name = selector.name.strip()
    if name and name != selector.name:  # A pasted name often brings spaces along, but a real one can have them too.
        return await find_nodes(ledger, binding_ids, replace(parse_selector([name]), kind=selector.kind), notify)
    # A value can begin with a word that looks like a kind, as in "PowerEdge R640".
    has_kind = len(readings) > 1 and readings[-1].kind in await ledger.history.list_node_kinds(binding_ids)
    reading = readings[-1] if has_kind else selector
    nodes = await _find_by_value(ledger, binding_ids, reading, notify)
    nodes = nodes or await _find_in_rejected_plans(ledger, binding_ids, readings)
    if not nodes:
        raise await _explain_miss(ledger, binding_ids, reading)
    return nodes


async def _find_in_rejected_plans(
    ledger: Ledger, binding_ids: Sequence[int], readings: Sequence[ObjectSelector]
) -> list[Node]:
    """Return the objects with the selected name that no run has seen, such as one whose create was rejected."""
    for selector in readings:
        leaves = [leaf for value in selector.identity.values() for leaf in iter_leaves(value)]
        text = max(leaves or selector.name.split(" / "), key=len)
        if not text or UNSTORABLE.search(selector.name + text):
            continue
        nodes = await ledger.notes.find_rejected_objects(
            binding_ids, key=selector.name or None, text=text, limit=_MAX_IDENTITIES
        )
        candidates = [_match_own_name(node) for node in nodes if selector.kind in (None, node.kind)]
        matches = [match for match in candidates if match.node.key == selector.name]
        if not matches and selector.identity:
            matches = [match for match in candidates if has_fields(match.identity, selector.identity)]
        if matches := matches or match_name(selector.name, candidates):
            return _require_one_name(selector, matches)
    return []


async def _find_by_name(ledger: Ledger, binding_ids: Sequence[int], selector: ObjectSelector) -> list[Node]:
    kind, name, identity = selector.kind, selector.name, selector.identity
    id_matches = await _match_id(ledger, binding_ids, kind, name) if name else []
    if id_matches:
        # A node can have a different name on each branch, but its id is never ambiguous.
        return [match.node for match in _keep_first_per_node(id_matches)]

    matches = await _match_identity(ledger, binding_ids, kind, identity) if identity else []
    if not matches and name:
        matches = await _match_name(ledger, binding_ids, kind, name)
    if not matches and identity:
        matches = await _match_through_renamed_peer(ledger, binding_ids, kind, identity)

    return _require_one_name(selector, matches)


def _require_one_name(selector: ObjectSelector, matches: Sequence[NameMatch]) -> list[Node]:
    """Return the objects of some matches. Raise ``AmbiguousNameError`` unless they have all had the same name."""
    nodes = [match.node for match in _keep_first_per_node(matches)]
    if nodes and not _share_one_name(matches):
        raise _build_ambiguous_error(f"'{selector}' matches several objects", nodes)
    return nodes


async def _find_by_value(
    ledger: Ledger, binding_ids: Sequence[int], selector: ObjectSelector, notify: Notify | None
) -> list[Node]:
    """Return the one object, if any, that has or had a value. That is given alone or as ``FIELD=VALUE``."""
    search = partial(search_values, ledger, kind=selector.kind, binding_ids=binding_ids, limit=_MAX_NAMES)
    value = selector.name
    matches = await search(value)
    if not matches and selector.name and selector.identity:
        field, _, value = selector.name.partition("=")
        matches = await search(value, field=field)
    if not matches:
        return []

    # One object is in each branch that has written it, and has a new node id once it is deleted and created again.
    nodes = [match.node for match in matches]
    node_ids = {node.key for node in nodes}
    names = {object_key(node.kind, node.identity) for node in nodes}
    if len(node_ids) > 1 and len(names) > 1:
        count = "many" if len(matches) == _MAX_NAMES else f"{len(node_ids):,}"
        raise _build_ambiguous_error(
            f"No object is named '{selector}', which is or was a value of {count} objects", nodes
        )

    if notify is not None:
        best = matches[0]
        verb = "was" if best.is_former or best.node.is_deleted else "is"
        notify(f"'{escape_name(value)}' {verb} the {escape_name(best.field)} of {_format_nodes([best.node])}.")
    found = await ledger.history.list_nodes(binding_ids, node_ids)
    return sorted(found, key=lambda node: node.is_deleted)


def _share_one_name(matches: Sequence[NameMatch]) -> bool:
    """Return whether there is a name with which every object has matched.

    One object can match with several of its names, so several names alone do not make a match ambiguous.
    """
    holders: dict[bytes, set[tuple[int, str]]] = defaultdict(set)
    for match in matches:
        holders[object_key(match.node.kind, match.identity)].add((match.node.binding_id, match.node.key))
    node_count = len(_keep_first_per_node(matches))
    return any(len(group) == node_count for group in holders.values())


async def require_known_kind(ledger: Ledger, binding_ids: Sequence[int], kind: str | None) -> None:
    """Raise ``NotFoundError`` if no object has this kind, so that a typo does not look like an empty result."""
    if kind is None:
        return
    kinds = await ledger.history.list_node_kinds(binding_ids)
    if (kinds and kind not in kinds) or UNSTORABLE.search(kind):
        raise NotFoundError(
            f"The ledger has no object of the kind {with_close_match(kind, kinds)}.",
            next_action="use the kind's name from Infrahub's schema, or leave it out",
        )


async def _match_id(ledger: Ledger, binding_ids: Sequence[int] | None, kind: str | None, key: str) -> list[NameMatch]:
    if UNSTORABLE.search(key):
        return []
    nodes = await ledger.history.list_nodes(binding_ids, {key, key.lower()})
    if not nodes and _OBJECT_KEY.fullmatch(key):
        return await ledger.history.match_names(binding_ids, kind, key=bytes.fromhex(key), limit=_MAX_NAMES)
    nodes = [node for node in nodes if kind in (None, node.kind)]
    return [_match_own_name(node) for node in nodes]


def _match_own_name(node: Node) -> NameMatch:
    return NameMatch(node=node, name=node.name, identity=node.identity)


async def _match_name(ledger: Ledger, binding_ids: Sequence[int], kind: str | None, name: str) -> list[NameMatch]:
    return match_name(name, await ledger.history.match_names(binding_ids, kind, name_parts=[name], limit=_MAX_NAMES))


async def _match_identity(
    ledger: Ledger, binding_ids: Sequence[int], kind: str | None, identity: Identity
) -> list[NameMatch]:
    """Return the names with exactly this identity, or else those that have its fields among others."""
    if kind is not None:
        exact = await ledger.history.match_names(binding_ids, kind, key=object_key(kind, identity), limit=_MAX_NAMES)
        if exact:
            return exact
    texts = [leaf for value in identity.values() for leaf in iter_leaves(value)]
    candidates = await ledger.history.match_names(binding_ids, kind, identity_values=texts, limit=_MAX_IDENTITIES)
    return [match for match in candidates if has_fields(match.identity, identity)]


async def _match_through_renamed_peer(
    ledger: Ledger, binding_ids: Sequence[int], kind: str | None, identity: Identity
) -> list[NameMatch]:
    """Return the names that match if one peer is given another of its names.

    This finds a child that no plan has mentioned since its parent was renamed. For example, rack ``r1`` was written
    at site ``lab``, which is now called ``attic``. The ledger still has the rack as ``lab / r1``, so
    ``name=r1 site=attic`` misses. ``lab`` is an alias of ``attic``, and ``name=r1 site=lab`` matches.
    """
    paths = dict(_flatten(identity))
    matches = []
    for path, value in paths.items():
        peer_field = path.partition(".")[0]
        for alias in await _list_aliases(ledger, binding_ids, value):
            for match in await _match_identity(ledger, binding_ids, kind, paths | {path: alias}):
                # An attribute that merely equals the name of a renamed object did not change with it.
                if is_reference(match.identity.get(peer_field)):
                    matches.append(match)
    return matches


async def _list_aliases(ledger: Ledger, binding_ids: Sequence[int], value: Any) -> list[str]:
    """Return the other values that objects have had in the identifying field in which they had ``value``."""
    if not isinstance(value, str) or not value:
        return []
    aliases: set[str] = set()
    for match in (await _match_name(ledger, binding_ids, None, value))[:_MAX_RENAMED_PEERS]:
        fields = [name for name, own in match.identity.items() if own == value]
        for other in await ledger.history.list_node_names(match.node.binding_id, [match.node.key]):
            aliases.update(str(other.identity[name]) for name in fields if name in other.identity)
    return sorted(aliases - {value})


def _flatten(identity: Identity, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in identity.items():
        if is_reference(value):
            yield from _flatten(value["identity"], f"{prefix}{name}.")
        else:
            yield prefix + name, value


def _keep_first_per_node[Match: (NameMatch, ValueMatch)](matches: Sequence[Match]) -> list[Match]:
    first: dict[tuple[int, str], Match] = {}
    for match in matches:
        first.setdefault((match.node.binding_id, match.node.key), match)
    return list(first.values())


async def _explain_miss(ledger: Ledger, binding_ids: Sequence[int], selector: ObjectSelector) -> NotFoundError:
    await require_known_kind(ledger, binding_ids, selector.kind)
    text = format_name(selector.identity, kind=selector.kind or "") if selector.identity else selector.name
    similar = await _find_similar(ledger, binding_ids, selector.kind, text)
    suggestion = f" Did you mean {_format_nodes(similar)}?" if similar else ""
    return NotFoundError(
        f"The ledger has no {escape_name(selector.kind or 'object')} '{selector}'.{suggestion}",
        next_action="check the spelling, or search for the object in the dashboard",
    )


async def _find_similar(ledger: Ledger, binding_ids: Sequence[int], kind: str | None, text: str) -> list[Node]:
    """Return the objects whose name contains ``text``, or else those whose name is close to it."""
    matches = await ledger.history.match_names(binding_ids, kind, name_parts=text.split(), limit=_MAX_SUGGESTIONS)
    if not matches:
        # A typo leaves one half of a name intact.
        middle = len(text) // 2
        by_name: dict[str, NameMatch] = {}
        for half in (text[:middle], text[middle:]):
            for match in await ledger.history.match_names(binding_ids, kind, name_parts=[half], limit=_MAX_NAMES):
                by_name.setdefault(match.name.casefold(), match)
        close = difflib.get_close_matches(text.casefold(), by_name, n=_MAX_SUGGESTIONS)
        matches = [by_name[name] for name in close]
    return [match.node for match in _keep_first_per_node(matches)]


def _format_nodes(nodes: Sequence[Node]) -> str:
    return " or ".join(dict.fromkeys(format_object(node.kind, node.identity) for node in nodes))
