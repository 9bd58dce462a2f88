"""Find the values that only a retired document has supplied. They count as entered by a person (ADR 0048).

Suppose that a person has typed a note on sw1, and that somebody restores a snapshot. The snapshot repeats the note, so
the note becomes the baseline. After ``ownership release restore``, nothing else would show that a person entered it,
and the next sync would erase it. The ledger cannot tell that note from a document's other values, so all are protected.
"""

from collections.abc import Mapping

from ledger.ownership.baseline import Baseline
from ledger.ownership.releases import add_values, select_matching_baseline, subtract_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.claims import Claim
from ledger.plan.manifest import DriftPolicies


def collect_retired_values(owned: ObjectOwnership, drift_policies: Mapping[str, DriftPolicies]) -> Claim:
    """Return the baselines that come from a document's last entry, and that no source claims or has released.

    A document is recognised by having no recorded ``on_drift``. A sync that overwrites every edit has none either, so
    it is treated alike, which can only cost a question.
    """
    retired = Claim()
    for source, entry in owned.dropped_rows.items():
        if not drift_policies.get(source):
            retired = add_values(retired, select_matching_baseline(entry, owned.get_baseline()))
    if retired.is_empty:
        return retired
    for source in owned.claims.keys() | owned.released.keys():
        supplied = select_matching_baseline(owned.get_supplied(source), owned.get_baseline())
        retired = subtract_values(retired, supplied)
    return retired


def omit_retired_values(baseline: Baseline, retired: Claim) -> Baseline:
    """Return a copy of the baselines without the result of :func:`collect_retired_values`."""
    remaining = baseline.omit(retired.fields)
    for name, peer_ids in retired.peers.items():
        remaining.change_peers(name, removed=peer_ids)
    return remaining
