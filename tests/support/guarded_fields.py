"""Check that the rule guard refuses no plan of the honest planner.

Within :func:`guard_every_field`, the writer counts and guards each run as if every field had a rule whose allowance is
never used up, even if an approver has approved the run. The recorded policy stays as it is, so a history takes its
usual course unless the guard objects.
"""

import os
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from unittest import mock

from consumers.writer.admission.counting import list_unapproved
from consumers.writer.guard.check import Allowance, RuleGuard
from consumers.writer.guard.setup import build_rule_guard
from ledger.events.bodies.policy import ApprovalRules, FieldRule
from ledger.lifecycle.rule_names import resolve_reach

_IS_REQUESTED = bool(os.environ.get("GUARD_EVERY_FIELD"))  # Read now, because the simulations replace the environment.
CHECKED = "writes that the rule guard has checked"


@contextmanager
def guard_every_field(situations: Counter[str], *, always: bool = False) -> Iterator[None]:
    """Count the checked writes in ``situations``, and fail at the end if the guard has objected to any.

    Unless ``always`` is set, this does nothing without the environment variable ``GUARD_EVERY_FIELD``.
    """
    if not (always or _IS_REQUESTED):
        yield
        return
    objections = []
    check_write, report = RuleGuard._check_write, RuleGuard._report

    async def count_write(guard, operation, peers):
        situations[CHECKED] += 1
        return await check_write(guard, operation, peers)

    def note_objection(guard, *arguments):
        finding = report(guard, *arguments)
        objections.append(f"{finding.message} It found {finding.found}.")
        return finding

    with (
        mock.patch("consumers.writer.run.build_rule_guard", _build_guard),
        mock.patch.object(RuleGuard, "_check_write", count_write),
        mock.patch.object(RuleGuard, "_report", note_objection),
    ):
        try:
            yield
        finally:  # An objection is the cause of whatever else has failed.
            if _IS_REQUESTED:
                print(f"{situations[CHECKED]} {CHECKED}, {len(objections)} objections")
            assert objections == []


async def _build_guard(admission, artifact, control, _counted, approval_binding_id):
    schema = admission.destination.schema
    fields = dict.fromkeys(_list_written_fields(artifact, schema), FieldRule(more_than=10**9))
    rules = ApprovalRules.model_construct(fields=fields)
    changes = {"require_approval": rules, "reach": resolve_reach(rules, schema)}
    policy = admission.destination_policy.model_copy(update=changes)
    admission = replace(admission, destination_policy=policy, approved=None)
    guard = await build_rule_guard(admission, artifact, control, {}, approval_binding_id)
    # No rejection is passed on, because an approver may have overruled it for this run.
    guard._allowance = Allowance(
        {rule: set(marks) for rule, marks in (await list_unapproved(admission, artifact)).items()}
    )
    return guard


def _list_written_fields(artifact, schema):
    """Return both ends of every field that a plan writes. A rule on any other field would have no effect."""
    names = set()
    for kind, name in {(item.kind, name) for item in artifact.operations for name in item.field_values}:
        names.add(f"{kind}.{name}")
        link = schema.kinds[kind].relationships.get(name)
        for peer_kind in schema.concrete_kinds(link.peer) if link else ():
            if reverse := schema.find_reverse(link, peer_kind):
                names.add(f"{peer_kind}.{reverse.name}")
    return sorted(names)
