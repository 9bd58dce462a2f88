"""Query the recorded policy of each Infrahub branch, such as its approval rules and its limit on deletes."""

from typing import NamedTuple

from ledger.core.binding import DestinationBinding
from ledger.database.connections import Record, Session
from ledger.database.log import UNREGISTERED_ID
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.lifecycle.policy_comparison import inherit_policy


class PolicyRecord(NamedTuple):
    """What one binding has of its own, before inheritance.

    Attributes:
        position: The position of its last ``policy.changed``, or 0.
        policy: The body of that event, or the defaults.
        approve_deletes: The sources whose present schedule makes their deletes wait.
    """

    binding_id: int
    position: int
    policy: PolicyChanged
    approve_deletes: list[str]


class PolicyQueries:
    """The recorded policies of destinations."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def read(self, binding_id: int, base_id: int | None, *, inherits: bool = True) -> PolicyChanged:
        """Return the recorded policy of a binding, with the present schedules' ``approve_deletes``.

        ``base_id`` is the default branch, if the binding is a different branch. A policy that a worker has declared for
        the default branch applies to each branch for which no worker has an entry. Any other policy of the default
        branch applies only to a branch that ``inherits`` and has no policy yet.
        """
        record = await self.read_record(binding_id)
        base = None if base_id is None else await self.read_record(base_id)
        return await self.resolve(record, base, inherits=inherits)

    async def find(
        self, binding: DestinationBinding, base_branch: str | None, *, inherits: bool
    ) -> PolicyChanged | None:
        """Return the same as :meth:`read` for a destination, or None if neither of the branches is registered."""
        url = binding.normalised().url
        rows = await self._session.fetch_all("policy_records_of_branches", url, [binding.branch, base_branch])
        if not rows:
            return None
        records = {row["branch"]: _parse_record(row) for row in rows}
        unregistered = PolicyRecord(UNREGISTERED_ID, 0, PolicyChanged(precedence=Precedence()), [])
        return await self.resolve(
            records.get(binding.branch, unregistered), records.get(base_branch), inherits=inherits
        )

    async def read_record(self, binding_id: int) -> PolicyRecord:
        """Return what a binding has recorded itself."""
        return _parse_record(await self._session.fetch_one("policy_record", binding_id))

    async def resolve(self, record: PolicyRecord, base: PolicyRecord | None, *, inherits: bool) -> PolicyChanged:
        """Return the same as :meth:`read`, from the records of a binding and of its default branch."""
        policy = record.policy
        sources = set(record.approve_deletes)
        if base is not None:
            if policy.set_by == "default_branch" or (policy.set_by is None and base.policy.set_by == "worker"):
                policy = inherit_policy(base.policy, await self.get_worker_policy(record.binding_id))
            elif inherits and record.position == 0:
                policy = base.policy.model_copy(update={"deliver": "direct"})
            if inherits or policy.set_by == "default_branch":
                sources.update(base.approve_deletes)
        return policy.model_copy(update={"approve_deletes": sorted(sources)})

    async def get_last(self, binding_id: int, *, until: int | None = None) -> tuple[int, PolicyChanged]:
        """Return the position and body of the last ``policy.changed`` up to a position, or 0 and the defaults."""
        return _parse_policy(await self._session.fetch_optional("policy_at", binding_id, until))

    async def get_worker_policy(self, binding_id: int) -> PolicyChanged | None:
        """Return the last policy that a worker has declared for exactly this binding, or None."""
        body = await self._session.fetch_value("worker_policy", binding_id)
        return None if body is None else PolicyChanged.model_validate_json(body)

    async def list_declared_branches(self, url: str) -> list[str]:
        """Return the branches of a server whose present policy comes from an entry of their own in a worker."""
        return [row["branch"] for row in await self._session.fetch_all("declared_branches", url)]


def _parse_record(row: Record) -> PolicyRecord:
    position, policy = _parse_policy(row)
    return PolicyRecord(row["binding_id"], position, policy, row["approve_deletes"])


def _parse_policy(row: Record | None) -> tuple[int, PolicyChanged]:
    if row is None or row["body"] is None:
        return 0, PolicyChanged(precedence=Precedence())
    return row["position"], PolicyChanged.model_validate_json(row["body"])
