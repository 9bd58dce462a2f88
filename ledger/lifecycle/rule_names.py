"""Work out what the kinds and fields in the approval rules stand for in Infrahub's schema.

A rule on ``DcimInterface.bundle`` names a generic, so it covers the physical ports and every other kind of interface.
That link can also be changed at its *far end*, by writing the members of a LAG. The kinds with their far ends are the
rule's *reach*. The writer records it with the policy, so that ``verify`` needs no schema.

For a rule on a kind, the template of another kind counts as a far end too, if Infrahub can copy a protected component
or link from it.
"""

from collections.abc import Sequence

from ledger.core.errors import ConfigurationError
from ledger.core.schema import TEMPLATE_FIELD, TEMPLATE_PREFIX, DestinationSchema
from ledger.core.text import with_close_match
from ledger.events.bodies.policy import ApprovalPolicy, ApprovalRules, Reach


def list_rule_names(required: ApprovalPolicy | None) -> list[str]:
    """Return the kinds and fields that the rules name."""
    if not isinstance(required, ApprovalRules):
        return []
    return [*required.kinds, *required.fields]


def resolve_reach(required: ApprovalPolicy, schema: DestinationSchema) -> Reach:
    """Return the reach of each rule that names a kind or a field."""
    reach: Reach = {}
    for name in list_rule_names(required):
        named_kind, _, field = name.partition(".")
        reach[name] = {kind: _list_far_ends(kind, field, schema) for kind in schema.concrete_kinds(named_kind)}
        if not field:
            for kind, far_ends in reach[name].items():
                far_ends += _list_template_ends(kind, far_ends, schema)
    return reach


def _list_far_ends(kind: str, field: str, schema: DestinationSchema) -> list[str]:
    """Return the far ends of a field. Without a field, return those of the kind's links of cardinality one."""
    far_ends = set()
    for link in schema.kinds[kind].relationships.values():
        is_covered = link.name == field if field else link.cardinality == "one"
        if not is_covered:
            continue
        for peer_kind in schema.concrete_kinds(link.peer):
            reverse = schema.find_reverse(link, peer_kind)
            if reverse is not None and kind in schema.concrete_kinds(reverse.peer):
                far_ends.add(f"{peer_kind}.{reverse.name}")
    return sorted(far_ends)


def _list_template_ends(kind: str, far_ends: Sequence[str], schema: DestinationSchema) -> list[str]:
    """Return the links to those templates whose copies can include an object of a kind, or a link to one."""
    changing_kinds = {kind}  # A copy of one of these changes the protected kind.
    for far_end in far_ends:
        far_kind, _, name = far_end.partition(".")
        template = schema.node(TEMPLATE_PREFIX + far_kind)
        link = template.relationships.get(name) if template else None
        if link is not None and kind in schema.concrete_kinds(link.peer):
            changing_kinds.add(far_kind)

    ends = []
    for parent in sorted(schema.kinds):
        if parent == kind or TEMPLATE_FIELD not in schema.kinds[parent].relationships:
            continue
        if not changing_kinds.isdisjoint({parent, *schema.find_component_kinds([parent])}):
            ends.append(f"{parent}.{TEMPLATE_FIELD}")
    return ends


def get_reach(reach: Reach, name: str) -> dict[str, list[str]]:
    """Return the far ends of each kind that a rule covers. Without a recorded reach, a kind stands only for itself."""
    named_kind, _, _ = name.partition(".")
    return reach.get(name, {named_kind: []})


def collect_near_ends(reach: Reach, rule: str) -> set[str]:
    """Return each ``Kind.field`` that a rule on a field stands for."""
    _, _, field = rule.partition(".")
    return {f"{kind}.{field}" for kind in get_reach(reach, rule)}


def collect_far_ends(reach: Reach, rule: str) -> set[str]:
    """Return the far ends of all kinds that a rule covers."""
    return {far_end for far_ends in get_reach(reach, rule).values() for far_end in far_ends}


def collect_reached_kinds(reach: Reach) -> set[str]:
    """Return the kinds whose writes can match a rule that names a kind or a field."""
    kinds: set[str] = set()
    for far_ends_by_kind in reach.values():
        for kind, far_ends in far_ends_by_kind.items():
            kinds.add(kind)
            kinds.update(far_end.partition(".")[0] for far_end in far_ends)
    return kinds


def validate_rule_names(required: ApprovalPolicy | None, schema: DestinationSchema) -> None:
    """Raise ``ConfigurationError`` if a rule names a kind or field that the schema lacks, and so could never match."""
    if not isinstance(required, ApprovalRules):
        return
    kinds = [*required.kinds, *(name.partition(".")[0] for name in required.fields)]
    _require_none("kind", [with_close_match(kind, schema.kinds) for kind in kinds if kind not in schema.kinds])

    unknown_fields = []
    for name in required.fields:
        kind, _, field = name.partition(".")
        known = [*schema.kinds[kind].attributes, *schema.kinds[kind].relationships]
        if field not in known:
            unknown_fields.append(f"{kind}.{with_close_match(field, known)}")
    _require_none("field", unknown_fields)


def _require_none(noun: str, unknown: Sequence[str]) -> None:
    if unknown:
        raise ConfigurationError(
            f"The destination's require_approval setting names a {noun} that is not in the Infrahub "
            f"schema: {', '.join(unknown)}.",
            next_action="correct or remove the entry in apply-ledger.toml, and restart the worker",
        )
