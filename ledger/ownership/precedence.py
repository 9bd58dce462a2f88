"""Validate the ``precedence`` setting, which ranks the sources, and expand it to every kind and field that it covers.

An entry in the setting may name an Infrahub generic (a base type of several kinds), or either side of a relationship.
However, ownership is recorded only for concrete kinds. Ownership of a one-to-many relationship is recorded only in the
field that holds a single link. An entry for ``LocationSite.devices`` is therefore translated to ``DcimDevice.site``.

Both sides of a one-to-one link must have the same owner. If different entries cover the two sides, the more specific
entry applies to both.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator

from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.core.text import with_close_match
from ledger.events.bodies.policy import Precedence
from ledger.plan.split import find_reachable


def resolve_precedence(precedence: Precedence, schema: DestinationSchema) -> Precedence:
    """Return the precedence for node kinds, with each relationship on its ends of cardinality one.

    A field's entry overrides its kind's entry, and a node kind's entry overrides its generic's entry. Among equally
    specific entries, the first in alphabetical order wins. Resolving the result again changes nothing.

    Raises:
        ConfigurationError: An entry names an unknown kind or field, or a field that cannot have an owner.
    """
    if not precedence.needs_schema:
        return precedence
    kinds: dict[str, list[str]] = {}
    for name in _sort_by_specificity(precedence.kinds, schema):
        for kind in _list_node_kinds(name, schema):
            kinds.setdefault(kind, precedence.kinds[name])

    opposite_ends = _pair_one_to_one_ends(schema)
    entries = []  # Paths of the form Kind.field with their order of sources, the most specific first.
    for name in _sort_by_specificity(precedence.fields, schema):
        entries.append((_resolve_field(name, schema), precedence.fields[name]))
    for kind, order in kinds.items():
        paths = [f"{kind}.{name}" for name in schema.kinds[kind].relationships]
        entries.append(([path for path in paths if path in opposite_ends], order))

    fields: dict[str, list[str]] = {}
    for paths, order in entries:
        # A link to a generic has more than two ends. For example, Ip.interface is the opposite end of both Port.address
        # and Bond.address.
        for path in sorted(find_reachable(opposite_ends, paths)):
            fields.setdefault(path, order)
    return Precedence(sources=precedence.sources, kinds=kinds, fields=fields)


def format_precedence_lines(precedence: Precedence, kind: str, field: str, sources: Iterable[str]) -> dict[str, str]:
    """Return, for each of the sources in an open conflict, the line of ``[destination.precedence]`` that prefers it.

    A field's entry overrides all other entries. To preserve earlier decisions, the line therefore starts with the
    sources that ``precedence`` already ranks. For example, with ``sources = ["netbox"]`` in the settings,
    the line that prefers a sheet is::

        fields."DcimDevice.serial" = ["netbox", "sheet"]
    """
    path = f"{kind}.{field}"
    ranked = {*precedence.fields.get(path, ()), *precedence.kinds.get(kind, ()), *precedence.sources}
    order = sorted(ranked, key=lambda source: precedence.rank(source, kind, field))
    # These JSON strings and arrays are valid TOML.
    return {source: f"fields.{json.dumps(path)} = {json.dumps([*order, source])}" for source in sources}


def _pair_one_to_one_ends(schema: DestinationSchema) -> dict[str, set[str]]:
    """Return the opposite ends of each end of a one-to-one relationship. All have the form ``Kind.field``."""
    opposite_ends: dict[str, set[str]] = defaultdict(set)
    for kind in schema.kinds.values():
        for name, relationship in kind.relationships.items():
            if kind.is_node and relationship.cardinality == "one":
                end, *reverse_ends = _iter_owned_ends(kind.kind, name, schema)
                for reverse in reverse_ends:
                    opposite_ends[end].add(reverse)
                    opposite_ends[reverse].add(end)
    return dict(opposite_ends)


def _sort_by_specificity(names: Iterable[str], schema: DestinationSchema) -> list[str]:
    """Sort kinds or fields: node kinds first, then generics from the narrowest to the widest."""

    def key(name: str) -> tuple[bool, int, str]:
        kind = name.partition(".")[0]
        return schema.node(kind) is None, len(schema.concrete_kinds(kind)), name

    return sorted(names, key=key)


def _list_node_kinds(name: str, schema: DestinationSchema) -> tuple[str, ...]:
    if name not in schema.kinds:
        raise _build_error(f"the unknown kind {with_close_match(name, schema.kinds)}")
    return schema.concrete_kinds(name)


def _resolve_field(name: str, schema: DestinationSchema) -> list[str]:
    kind, _, field = name.partition(".")
    if not field:
        raise _build_error(f"the field {name}, which does not have the form Kind.field")
    node_kinds = _list_node_kinds(kind, schema)
    known = [*schema.kinds[kind].attributes, *schema.kinds[kind].relationships]
    if field not in known:
        raise _build_error(f"the unknown field {kind}.{with_close_match(field, known)}")
    paths = [path for node_kind in node_kinds for path in _iter_owned_ends(node_kind, field, schema)]
    if node_kinds and not paths:
        raise _build_error(f"{name}, which has no owner because it is a list of links that all sources can add to")
    return paths


def _iter_owned_ends(kind: str, field: str, schema: DestinationSchema) -> Iterator[str]:
    """Yield ``Kind.field`` for an attribute, or for each end of cardinality one, starting with the given end."""
    relationship = schema.kinds[kind].relationships.get(field)
    if relationship is None:
        if field in schema.kinds[kind].attributes:
            yield f"{kind}.{field}"
        return
    if relationship.cardinality == "one":
        yield f"{kind}.{field}"
    for peer_kind in schema.concrete_kinds(relationship.peer):
        reverse = schema.find_reverse(relationship, peer_kind)
        if reverse is not None and reverse.cardinality == "one":
            yield f"{peer_kind}.{reverse.name}"


def _build_error(found: str) -> ConfigurationError:
    return ConfigurationError(
        f"The destination's precedence setting refers to {found}.",
        next_action="correct or remove that entry of [destination.precedence] in the writer's apply-ledger.toml, "
        "and restart any worker",
    )
