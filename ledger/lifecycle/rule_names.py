"""Work out what the kinds and fields in the approval rules stand for in Infrahub's schema.

A rule on ``DcimInterface.bundle`` names a generic, so it covers the physical ports and every other kind of interface.
That link can also be changed at its *far end*, by writing the members of a LAG. The kinds with their far ends are the
rule's *reach*. The writer records it with the policy, so that ``verify`` needs no schema.
"""

from collections.abc import Sequence

from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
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


def get_reach(reach: Reach, name: str) -> dict[str, list[str]]:
    """Return the far ends of each kind that a rule covers. Without a recorded reach, a kind stands only for itself."""
    named_kind, _, _ = name.partition(".")
    return reach.get(name, {named_kind: []})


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
