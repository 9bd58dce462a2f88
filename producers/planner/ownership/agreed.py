"""Find the fields that get a new baseline without a write, because Infrahub already agrees with the sources (ADR 0048).

Suppose that a run wrote the serial ``A``, and that a person has entered ``B`` both in Infrahub and in the source.
Nothing is written, but ``B`` becomes the baseline. Otherwise, it would look like a manual edit for ever.
"""

from collections import defaultdict
from collections.abc import Set

from ledger.ownership.rules import ObjectOwnership
from ledger.plan.claims import FoundValues
from ledger.plan.values import is_blank
from producers.planner.extract.records import NodeRecord
from producers.planner.model import PlanningContext
from producers.planner.ownership.current import CurrentFields


class AgreementFinder:
    """Compares the destination with the claims that a plan leaves behind. It changes nothing."""

    def __init__(self, context: PlanningContext) -> None:
        self._current = CurrentFields(context)

    def list_agreed_fields(self, node: NodeRecord, state: ObjectOwnership, *, ignored: Set[str]) -> list[str]:
        """Return the fields that were read with the values that ``state`` claims, although their baselines differ."""
        overrides, claimed = state.baseline_overrides.omit(ignored), state.combine_claims()
        agreed = []
        for name in overrides.values.keys() & node.values.keys():
            value = claimed.values.get(name)
            is_written_blank = is_blank(value) and is_blank(overrides.values[name])  # In a mandatory field.
            if not is_written_blank and self._current.has_value(node, name, value):
                agreed.append(name)
        for name, peer_id in overrides.links.items():
            current_id = self._current.find_peer((node.id, name))
            is_known = current_id is not None or self._current.is_link_read(node, name, peer_id)
            if is_known and current_id == claimed.links.get(name):
                agreed.append(name)
        for name in overrides.peers.keys() & node.many.keys():
            current_ids, claimed_ids = {peer.id for peer in node.many[name]}, set(claimed.peers.get(name, ()))
            in_question = claimed_ids.symmetric_difference(overrides.peers[name])
            if current_ids & in_question == claimed_ids & in_question:
                agreed.append(name)
        return sorted(agreed)

    def find_agreed_lists(self, node: NodeRecord, state: ObjectOwnership, *, ignored: Set[str]) -> FoundValues | None:
        """Return the new baseline of each list from which a person has removed some unstated peers, but not all.

        Such a list never equals the claims of ``state``, so :meth:`list_agreed_fields` never includes it.
        """
        unstated: dict[str, set[str]] = defaultdict(set)
        for claim in state.collect_unstated().values():
            for name, peer_ids in claim.peers.items():
                unstated[name].update(peer_ids)
        baseline, claimed = state.get_baseline(), state.combine_claims()
        lists = {}
        for name in (unstated.keys() & node.many.keys()) - ignored:
            unclaimed_ids = unstated[name].difference(claimed.peers.get(name, ()))
            removed_ids = unclaimed_ids - {peer.id for peer in node.many[name]}
            if removed_ids and removed_ids != unclaimed_ids:
                lists[name] = sorted(set(baseline.peers[name]) - removed_ids)
        return FoundValues(peers=lists) if lists else None
