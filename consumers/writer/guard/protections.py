"""Work out which writes of a run the approval rules and the source's scope can reach."""

from collections import defaultdict
from collections.abc import Sequence

from ledger.events.bodies.policy import ApprovalPolicy, Reach
from ledger.lifecycle.rule_names import get_reach, list_rule_names
from ledger.lifecycle.scopes import Scope


class Protections:
    """The rules on kinds and fields, indexed by what a write sends, and the scope.

    A rule on a kind matters here only at the far ends of links. Admission knows the true kind of every written object,
    because Infrahub refuses an id of another kind.
    """

    def __init__(self, required: ApprovalPolicy, reach: Reach, scope: Scope) -> None:
        self.scope = scope
        self._kinds_with_field_rules: set[str] = set()
        self._field_rules: dict[tuple[str, str], list[str]] = defaultdict(list)  # By kind and field.
        self._far_end_rules: dict[tuple[str, str], dict[str, list[str]]] = defaultdict(dict)  # Then by the peer's kind.
        for rule in list_rule_names(required):
            for kind, far_ends in get_reach(reach, rule).items():
                self._add_rule(rule, kind, far_ends)

    def _add_rule(self, rule: str, kind: str, far_ends: Sequence[str]) -> None:
        _, _, field = rule.partition(".")
        if field:
            self._kinds_with_field_rules.add(kind)
            self._field_rules[kind, field].append(rule)
        for far_end in far_ends:
            far_kind, _, far_field = far_end.partition(".")
            self._far_end_rules[far_kind, far_field].setdefault(kind, []).append(rule)

    def has_field_rule(self, kind: str) -> bool:
        """Return whether a rule protects any field of a kind."""
        return kind in self._kinds_with_field_rules

    def get_field_rules(self, kind: str, field: str) -> Sequence[str]:
        """Return the rules that protect a field of the written object itself."""
        return self._field_rules.get((kind, field), ())

    def get_peer_rules(self, kind: str, field: str, peer_kind: str) -> Sequence[str]:
        """Return the rules that protect a peer which a relationship gains or loses."""
        return self._far_end_rules.get((kind, field), {}).get(peer_kind, ())

    def protects_peers(self, kind: str, field: str) -> bool:
        """Return whether writing a relationship can change a peer that a rule or the scope protects."""
        return (kind, field) in self._far_end_rules or bool(self.scope.find_forbidden_peers(kind, field))
