"""Decide which values a source may write when other sources supply data for the same objects.

This stage takes the matched rows, and returns a :class:`Resolution`.

Suppose that NetBox gives device sw1 the serial ``A`` and the tag ``core``. A CSV source already owns the serial, with
the value ``B``, and has added the tag ``audit``. NetBox's plan then leaves the serial unchanged, and *writes* a list
with both tags. NetBox still *claims* ``A`` and ``core``, which means that the ledger records them as NetBox's values.

If there is only one source, this stage changes almost nothing. ``docs/concepts/several-sources.md`` describes the rules
for users. The writer checks the same rules again.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass

from producers.planner.model import DesiredObject, End, Matches, ObjectId, PlanningContext
from producers.planner.ownership.conflicts import LinkKey, decide_conflicts
from producers.planner.ownership.desired import build_desired_objects
from producers.planner.ownership.kept_keys import align_fields_with_name, keep_current_names
from producers.planner.ownership.kept_links import LinkAdjuster
from producers.planner.problems import Problems


@dataclass(frozen=True, slots=True)
class Resolution:
    """The desired objects, before and after conflicts with other sources are decided.

    Attributes:
        matches: The matches, with each row under the name that its object has after the plan.
        claimed: The objects as the source wants them. A value that loses a conflict is still claimed, so that it can
            take over when the owner releases the field.
        written: The objects as the plan writes them.
        forced: The fields that ``--force-conflicts`` or a person's choice takes over, by node.
        lost_links: The ends on which each link lost a conflict. Such a link is claimed, but not written.
    """

    matches: Matches
    claimed: Mapping[ObjectId, DesiredObject]
    written: Mapping[ObjectId, DesiredObject]
    forced: Mapping[ObjectId, Set[str]]
    lost_links: Mapping[LinkKey, Set[End]]


def resolve_ownership(context: PlanningContext, source_matches: Matches, problems: Problems) -> Resolution:
    """Return the desired objects without the values that other sources own, and with the peers that others claim."""
    matches = keep_current_names(context, source_matches, problems)
    claimed = build_desired_objects(context, matches, problems)

    # The links that an object keeps depend on the links that other objects win, so conflicts are decided first.
    decided = decide_conflicts(context, matches, claimed, problems)
    links = LinkAdjuster(context, matches, claimed.values(), decided.lost_links.keys(), problems)

    written = {}
    for object_id, item in decided.objects.items():
        item = align_fields_with_name(item)
        item = links.unlink_moved_peers(item)
        item = links.add_kept_peers(item)
        has_key = context.is_sync and not item.record.entry.update_only
        written[object_id] = item if has_key else _add_undeclared_key(item)
    return Resolution(matches, claimed, written, decided.forced, decided.lost_links)


def _add_undeclared_key(item: DesiredObject) -> DesiredObject:
    """Add the key fields that a document, a revert or an ``update_only`` row leaves out.

    An operation needs them, but they are neither sent nor claimed.
    """
    for name in item.row.ref.identity:
        is_field = name in item.kind.attributes or name in item.kind.relationships  # A name can also be a node id.
        if is_field and name not in item.values and name not in item.peers:
            item = item.with_identifier(name)
    return item
