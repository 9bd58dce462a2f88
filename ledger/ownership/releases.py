"""Combine and filter *released* values, which a source supplied in the past but has since given up (ADR 0081).

For example, a spreadsheet has given sw1 the serial number ``A`` and the tag ``leased``. Both fields are then removed
from the spreadsheet's mapping. The spreadsheet no longer owns the fields, so another source may write any serial
number. However, no source has said that the values are wrong, so the ledger remembers both as released. If NetBox has
an empty serial number for sw1, ``A`` is therefore not erased. Only a source that once supplied ``A`` can clear it with
an empty value.

The ledger forgets the released value ``A`` once it expects a different value in Infrahub (see ``baseline``), or once
the spreadsheet supplies the field again. Released values are stored as a ``Claim`` in which only ``values``, ``links``
and ``peers`` are set.
"""

from ledger.ownership.baseline import Baseline
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim
from ledger.plan.values import is_blank


def add_values(earlier: Claim, later: Claim) -> Claim:
    """Return the values, links and peers of both claims. If both set the same value or link field, ``later`` wins."""
    peers = dict(earlier.peers)
    for name, peer_ids in later.peers.items():
        peers[name] = sorted({*peer_ids, *earlier.peers.get(name, ())})
    return Claim(values=earlier.values | later.values, links=earlier.links | later.links, peers=peers)


def subtract_values(claim: Claim, other: Claim) -> Claim:
    """Return the values, links and peers of ``claim``, without the fields that ``other`` sets or the peers it lists."""
    remaining = claim.omit(other.fields)
    peers = {}
    for name, peer_ids in claim.peers.items():
        unlisted = set(peer_ids).difference(other.peers.get(name, ()))
        if unlisted:
            peers[name] = sorted(unlisted)
    return Claim(values=remaining.values, links=remaining.links, peers=peers)


def select_matching_baseline(claim: Claim, baseline: Baseline) -> Claim:
    """Return the values, links and peers of a claim that match the baseline.

    This excludes blanks, values that a write has replaced, and values that have lost a conflict.
    """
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
