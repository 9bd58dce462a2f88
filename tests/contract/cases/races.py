"""Concurrent writes."""

from __future__ import annotations

from tests.contract.harness.case import case
from tests.contract.harness.objects import create_device
from tests.contract.harness.session import Session, peer, values


@case("race")
def same_upsert(t: Session) -> None:
    """Identical concurrent upserts all return the same object."""
    replies = t.write_concurrently("ProbeTagUpsert", [values(name=t.name())] * 3)
    t.note("ids", len({reply.id for reply in replies if reply.ok}))
    t.find("ProbeTag", {"name__value": t.name()}, "name { value }")


@case("race")
def same_create(t: Session) -> None:
    """Equal creates at once: one wins, the others violate uniqueness."""
    replies = t.write_concurrently("ProbeTagCreate", [values(name=t.name())] * 3)
    t.note("won", sum(reply.ok for reply in replies))
    t.find("ProbeTag", {"name__value": t.name()}, "name { value }")


@case("race")
def same_own_id_with_a_key(t: Session) -> None:
    """Of concurrent creates with the same client id and key, one succeeds."""
    own = t.new_id()
    replies = t.write_concurrently("ProbeTagCreate", [{"id": own, **values(name=t.name())}] * 2)
    t.note("won", sum(reply.ok for reply in replies))
    t.find("ProbeTag", {"name__value": t.name()}, "name { value }")


@case("race")
def same_constraint(t: Session) -> None:
    """Equal upserts of a kind keyed by a constraint alone."""
    device = create_device(t)
    replies = t.write_concurrently("ProbePortUpsert", [{**values(name="p1"), "device": peer(device)}] * 2)
    t.note("won", sum(reply.ok for reply in replies))
    t.find("ProbePort", {"device__ids": [device]}, "name { value }")
