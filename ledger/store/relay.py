"""Queries for relay claims and cursors."""

from __future__ import annotations

from dataclasses import dataclass

from ledger.store.log import BindingQueries


@dataclass(frozen=True, slots=True)
class RelayClaim:
    """Exclusive access to a relay cursor. ``position`` and ``hash`` are its values when it was claimed."""

    binding_id: int
    topic: str
    owner: str
    epoch: int
    position: int
    hash: bytes


class RelayQueries(BindingQueries):
    """The relay methods of ``Ledger``."""

    async def claim_relay(self, binding_id: int, topic: str, *, owner: str, ttl: float) -> RelayClaim:
        """Claim a free or expired relay for ``ttl`` seconds.

        ``owner`` is a random ID for this claim. Retrying with the same ID is safe.

        Raises:
            LeaseHeldError: Another process holds the relay.
            StoreError: The binding does not exist.
        """
        row = await self._session.fetch_one("claim_relay", binding_id, topic, owner, ttl)
        return RelayClaim(binding_id, topic, owner, row["epoch"], row["position"], row["hash"])

    async def advance_relay(self, claim: RelayClaim, *, position: int, hash_: bytes, ttl: float) -> None:
        """Record that events up to ``position`` were delivered, and renew the claim.

        Raises:
            FencedError: Another process has taken over. The cursor is unchanged.
            IntegrityError: The cursor would move backwards or to an event that is not in this log.
        """
        await self._session.fetch_value(
            "advance_relay", claim.binding_id, claim.topic, claim.owner, claim.epoch, position, hash_, ttl
        )

    async def set_relay_topic(self, claim: RelayClaim, topic_id: str) -> tuple[int, bytes]:
        """Record the topic's id and return the cursor's position and hash, which are reset if the id has changed.

        Raises:
            FencedError: Another process has taken over.
        """
        row = await self._session.fetch_one(
            "set_relay_topic", claim.binding_id, claim.topic, claim.owner, claim.epoch, topic_id
        )
        return row["position"], row["hash"]

    async def release_relay(self, claim: RelayClaim) -> None:
        """Release the claim so that another process can take over immediately."""
        await self._session.fetch_value("release_relay", claim.binding_id, claim.topic, claim.owner, claim.epoch)
