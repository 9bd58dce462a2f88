"""Compare two policies, and find the settings in which one policy is weaker than the other (ADR 0051).

A policy is the set of rules for one Infrahub branch, such as its approval rules. The comparison is used in the audit
report, and when a branch inherits the policy of the default branch.

A setting is *weaker* if it might allow a plan that the other policy would stop. Suppose that ``main`` requires approval
for deletes, and ``staging`` requires approval for changes to more than 10 objects. ``staging`` is weaker because it
allows a single delete without approval. ``main`` is weaker in a different way, because it allows 11 updates without
approval.

The ``precedence`` setting is not compared. That setting only decides which source wins a conflict, so it cannot make a
policy stricter or weaker.
"""

from collections.abc import Collection, Sequence
from fnmatch import fnmatchcase

from ledger.core.schema import DestinationSchema
from ledger.events.bodies.policy import ApprovalPolicy, ApprovalRules, PolicyChanged, Precedence
from ledger.lifecycle.approval_rules import get_exempt_kinds
from ledger.lifecycle.scopes import is_administrative

_BRANCH_CONTROLS = ("max_deletes", "require_approval", "require_authentication", "require_scope", "scopes")
"""The controls that the entry of a branch can set."""


def list_weaker_settings(
    policy: PolicyChanged, reference: PolicyChanged, *, source: str | None = None, node_kinds: Collection[str] = ()
) -> list[str]:
    """Return the sorted names of the settings in which ``policy`` may admit a plan that ``reference`` would stop.

    Args:
        policy: The policy to judge.
        reference: The policy that it should match.
        source: Judge only the plans of this source. By default, the plans of any source count.
        node_kinds: Names that are known to be kinds of nodes. Any other name in a scope may be a generic.
    """
    weaker = set()
    if policy.max_deletes > reference.max_deletes:
        weaker.add("max_deletes")
    if reference.deliver == "proposed_change" and policy.deliver != "proposed_change":
        weaker.add("deliver")
    if reference.require_authentication and not policy.require_authentication:
        weaker.add("require_authentication")
    if reference.require_scope and not policy.require_scope and source not in policy.scopes:
        weaker.add("require_scope")
    approval = policy.require_approval if source is None else policy.get_approval_policy(source)
    if not _covers_approvals(approval, reference.require_approval):
        weaker.add("require_approval")

    sources = {*policy.scopes, *reference.scopes, *reference.approve_deletes} if source is None else {source}
    for name in sources:
        holds_deletes = _covers_deletes(policy.get_approval_policy(name), reference.get_approval_policy(name))
        if name in reference.approve_deletes and not holds_deletes:
            # If both have the schedule's rule, only an exemption can have weakened it.
            weaker.add("require_approval" if name in policy.approve_deletes else "approve_deletes")
        if name in policy.scopes or name in reference.scopes:
            allowed = _get_scope(reference, name)
            if not all(_is_within(entry, allowed, node_kinds) for entry in _get_scope(policy, name)):
                weaker.add("scopes")
    return sorted(weaker)


def inherit_policy(base: PolicyChanged, former: PolicyChanged | None) -> PolicyChanged:
    """Return the policy of a branch that has no settings entry. ``base`` is the default branch's policy.

    ``former`` is what a worker last declared for the branch, if anything. Its stricter settings remain, because only an
    explicit setting lifts a control.
    """
    inherited = base.model_copy(update={"deliver": "direct", "set_by": "default_branch"})
    if former is None:
        return inherited
    defaults = PolicyChanged(precedence=Precedence())
    # The branch gets the rules of these schedules anyway, and its own exemptions must not weaken them.
    with_schedules = former.model_copy(update={"approve_deletes": base.approve_deletes})
    weaker = list_weaker_settings(with_schedules, inherited)
    kept = {}
    for name in _BRANCH_CONTROLS:
        value = getattr(former, name)
        if name not in weaker and value != getattr(defaults, name):
            kept[name] = value
    return inherited.model_copy(update=kept)


def _covers_approvals(rules: ApprovalPolicy, required: ApprovalPolicy) -> bool:
    if rules == "always" or required == "never":
        return True
    if rules == "never" or required == "always":
        return False
    if required.deletes and not _covers_deletes(rules, required):
        return False
    if required.forced_conflicts and not rules.forced_conflicts:
        return False
    if required.more_than is not None and (rules.more_than is None or rules.more_than > required.more_than):
        return False
    for name, rule in required.fields.items():
        if name not in rules.fields or rules.fields[name].more_than > rule.more_than:
            return False
    return set(required.kinds) <= set(rules.kinds)


def _covers_deletes(rules: ApprovalPolicy, required: ApprovalPolicy) -> bool:
    """Return whether ``rules`` hold all deletes, apart from those that ``required`` exempts."""
    if not isinstance(rules, ApprovalRules):
        return rules == "always"
    return bool(rules.deletes) and get_exempt_kinds(rules) <= get_exempt_kinds(required)


def _get_scope(policy: PolicyChanged, source: str) -> Sequence[str]:
    return policy.scopes.get(source, [] if policy.require_scope else ["*"])


def _is_within(entry: str, scope: Sequence[str], node_kinds: Collection[str]) -> bool:
    if entry in scope:
        return True
    is_pattern = "*" in entry
    if not is_pattern and is_administrative(entry, DestinationSchema({})):
        return False  # Only its own name allows such a kind.
    if is_pattern or entry in node_kinds:
        return any(fnmatchcase(entry, pattern) for pattern in scope)
    return "*" in scope  # The kinds of a generic can have any names.
