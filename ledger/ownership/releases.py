"""Released values: what a source has supplied and has let go of (ADR 0081).

Suppose that a sheet has given sw1 the serial ``A`` and the tag ``leased``, and that both fields leave its mapping. The
sheet then claims and owns neither, so another source may write any serial. But nobody has said that sw1 has no serial
and no such tag. Both are therefore remembered as *released* by the sheet. Like the values that a source is silent
about, they yield only to the blank of a source that has supplied them.

A released value is remembered for as long as it is the baseline of its field, and its source does not claim that field
again. It has the shape of a claim that has only values, links and peers.
"""

from __future__ import annotations

from ledger.ownership.baseline import Baseline
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim
from ledger.plan.values import is_blank


def add_values(earlier: Claim, later: Claim) -> Claim:
    """Return the values, links and peers of both claims. If both have a value or a link, ``later`` wins."""
    peers = dict(earlier.peers)
    for name, peer_ids in later.peers.items():
        peers[name] = sorted({*peer_ids, *earlier.peers.get(name, ())})
    return Claim(values=earlier.values | later.values, links=earlier.links | later.links, peers=peers)


def subtract_values(claim: Claim, other: Claim) -> Claim:
    """Return the values and links of the fields that ``other`` lacks, and the peers that it does not list."""
    remaining = claim.omit(other.fields)
    peers = {}
    for name, peer_ids in claim.peers.items():
        unlisted = set(peer_ids).difference(other.peers.get(name, ()))
        if unlisted:
            peers[name] = sorted(unlisted)
    return Claim(values=remaining.values, links=remaining.links, peers=peers)


def select_standing(claim: Claim, baseline: Baseline) -> Claim:
    """Return the values, links and peers of a claim that no write has replaced, and that have not lost a conflict."""
    values = {}
    for name, value in claim.values.items():
        if not is_blank(value) and same_bytes(value, baseline.values.get(name)):
            values[name] = value
    links = {}
    for name, peer_id in claim.links.items():
        if peer_id == baseline.links.get(name):
            links[name] = peer_id
    peers = {}
    for name, peer_ids in claim.peers.items():
        linked = set(peer_ids).intersection(baseline.peers.get(name, ()))
        if linked:
            peers[name] = sorted(linked)
    return Claim(values=values, links=links, peers=peers)
