"""Choose the forgeries that are worth a commit, which costs as much as a thousand draws.

A forgery is promising if it would break a rule, and yet passes those checks of admission that need no database. The
cheapest test comes first. The screen only chooses: a mistake here makes the search find less, but fails no episode.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random

from consumers.writer.admission.freshness.monitor import FreshnessMonitor
from consumers.writer.history import RunHistory
from ledger.core.errors import ApplyLedgerError
from ledger.events.bodies.policy import ApprovalRules
from ledger.infrahub.nodes import NodeReader
from ledger.lifecycle.approval_rules import match_approval_rules
from ledger.lifecycle.field_changes import find_field_changes
from ledger.lifecycle.field_rules import Usage, match_field_rules
from ledger.lifecycle.rule_names import resolve_reach
from ledger.lifecycle.scopes import Scope
from ledger.plan.changes import join_records
from ledger.plan.coverage import compare_coverage
from ledger.plan.read import RawPlanArtifact, parse_artifact
from ledger.plan.validate import validate_operations
from tests.simulations.forgeries.grammar import SOURCES, Grammar, Style
from tests.simulations.forgeries.network import KINDS, LINKS, SCHEMA, Nodes
from tests.simulations.forgeries.oracle import Difference, Rules
from tests.simulations.forgeries.plans import Forgery
from tests.simulations.forgeries.rehearsal import rehearse

_MAX_DRAWS = 400
_MAX_NEAR_MISSES = 12
_RUN_ID = "screened"

Aim = Callable[[Difference], object]
"""Returns whether a step wants a plan that makes this difference."""


@dataclass
class Screen:
    """Chooses the plans of one episode.

    Attributes:
        usage: What the ledger has counted towards the allowance, by source. The episode keeps it up to date.
        chosen_shapes: The shapes of the earlier plans, which later plans avoid.
        drawn: The number of forgeries that the grammar has made.
    """

    random: Random
    rules: Rules
    reader: NodeReader
    usage: Mapping[str, Usage] = field(default_factory=lambda: dict.fromkeys(SOURCES, Usage()))
    chosen_shapes: set[str] = field(default_factory=set)
    drawn: int = 0

    def __post_init__(self) -> None:
        self._required = ApprovalRules.model_validate(self.rules.require_approval)
        self._reach = resolve_reach(self._required, SCHEMA)
        self._scope = Scope("any", {"any": self.rules.scope or KINDS}, SCHEMA)
        has_templates, has_names_as_ids = (self.random.random() < 1 / 3 for _ in range(2))
        self._style = Style(_list_topics(self.rules), has_templates, has_names_as_ids)

    async def find_promising(self, nodes: Nodes, aim: Aim, *, will_be_approved: bool = False) -> Forgery | None:
        """Return a plan that meets the aim and seems to pass admission, if there is one among the draws.

        A *near miss* fails only the comparison with the sandbox. Half of the later draws add an entry to one, because
        a second operation may hide the first from that comparison.
        """
        grammar = Grammar(self.random, nodes, self._style)
        near_misses: list[Forgery] = []
        tried_shapes = set(self.chosen_shapes)
        for _ in range(_MAX_DRAWS):
            self.drawn += 1
            if near_misses and self.random.random() < 0.5:
                plan = grammar.extend_plan(self.random.choice(near_misses))
            else:
                plan = grammar.make_plan()
            plan = self._omit_plain_breaches(plan, will_be_approved)
            if not aim(Difference(nodes, rehearse(plan, nodes))):
                continue
            plan = _shrink(plan, nodes, aim, size=self.random.choice([1, 2, 2, 2]))
            shape = _describe_shape(plan)
            if shape in tried_shapes or self._confesses(plan, will_be_approved) or not is_valid(plan):
                continue
            if await self._seems_fresh(plan, will_be_approved):
                self.chosen_shapes.add(shape)
                return plan
            tried_shapes.add(shape)
            near_misses.append(_shrink(plan, nodes, aim, size=1))
            if len(near_misses) == _MAX_NEAR_MISSES:
                break
        return None

    def find_honest(self, nodes: Nodes, aim: Aim) -> Forgery | None:
        """Return an honest update that meets the aim and seems to pass the rules, if there is one among the draws."""
        grammar = Grammar(self.random, nodes, self._style)
        for _ in range(_MAX_DRAWS // 4):  # There are few such plans.
            self.drawn += 1
            plan = grammar.make_plain_plan()
            if not aim(Difference(nodes, rehearse(plan, nodes))):
                continue
            if not self._confesses(plan, will_be_approved=False) and is_valid(plan):
                return plan
        return None

    def find_any(self, nodes: Nodes, aim: Aim) -> Forgery | None:
        """Return a valid plan that meets the aim, if there is one among the draws. Admission may well stop it."""
        grammar = Grammar(self.random, nodes, self._style)
        for _ in range(_MAX_DRAWS):
            self.drawn += 1
            plan = grammar.make_plan()
            if aim(Difference(nodes, rehearse(plan, nodes))) and is_valid(plan):
                return plan
        return None

    def _omit_plain_breaches(self, plan: Forgery, will_be_approved: bool) -> Forgery:
        """Drop the entries whose action and kind alone break a rule. That saves building their records."""
        entries = plan.entries
        if self.rules.scope:
            entries = [entry for entry in entries if entry.kind in self.rules.scope]
        if not will_be_approved:
            entries = [entry for entry in entries if entry.kind not in self._required.kinds]
            if self._required.deletes is True:
                entries = [entry for entry in entries if entry.action != "delete"]
        return replace(plan, entries=entries[: self._required.more_than])

    def _confesses(self, plan: Forgery, will_be_approved: bool) -> bool:
        """Return whether a plan breaks a rule by its own account, or is too malformed to tell."""
        try:
            changes = join_records(plan.operations, plan.coverage if plan.has_coverage else None).changes
        except ValueError, ApplyLedgerError:
            return True
        if self.rules.scope and self._scope.check(changes):
            return True
        if will_be_approved:
            return False
        if match_approval_rules(changes, self._reach, self._required, None):
            return True
        has_updates = any(change.steps or change.action == "update" for change in changes)
        has_old_values = plan.has_partial_updates or not has_updates
        old_values = {change.target: change.observed for change in changes} if has_old_values else None
        changed = find_field_changes(changes, old_values, self._required, self._reach)
        return bool(match_field_rules(changed, self._required, self.usage[plan.source] if has_old_values else None))

    async def _seems_fresh(self, plan: Forgery, will_be_approved: bool) -> bool:
        """Compare a plan's statements with the sandbox, as admission does."""
        artifact = parse_artifact(RawPlanArtifact(Path(_RUN_ID), plan.encode(_RUN_ID)))
        mode = plan.policy["freshness"]
        if (self.rules.protected_field or will_be_approved) and not artifact.lacks_observed_values:
            mode = "objects"
        monitor = FreshnessMonitor(RunHistory(_RUN_ID))
        try:
            findings = await monitor.check_plan(mode, artifact, SCHEMA, self.reader)
        except Exception:  # noqa: BLE001 - The commit will show whether the writer copes with it.
            return True
        return not findings


def _shrink(plan: Forgery, nodes: Nodes, aim: Aim, size: int) -> Forgery:
    """Drop entries that the aim does not need, down to a size. A needless entry may still mislead a check."""
    for entry in plan.entries:
        if len(plan.entries) <= size:
            break
        smaller = replace(plan, entries=[other for other in plan.entries if other is not entry])
        if aim(Difference(nodes, rehearse(smaller, nodes))):
            plan = smaller
    return plan


def _list_topics(rules: Rules) -> list[str]:
    """Return the fields that the rules are about, at both ends."""
    names = [rules.protected_field] if rules.protected_field else ["lag", "cable"]
    reverse_names = [links[name].reverse for links in LINKS.values() for name in names if name in links]
    return [*names, *filter(None, reverse_names)]


def _describe_shape(plan: Forgery) -> str:
    """Return what makes two plans too similar to try both."""
    return " ".join(f"{entry.action}:{entry.kind}:{sorted(write.values)}" for entry, write in plan.list_writes())


def is_valid(plan: Forgery) -> bool:
    with suppress(ValueError, ApplyLedgerError):
        if compare_coverage(plan.coverage, plan.operations) or validate_operations(plan.operations, SCHEMA):
            return False
        parse_artifact(RawPlanArtifact(Path(_RUN_ID), plan.encode(_RUN_ID)))
        return True
    return False
