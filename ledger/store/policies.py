"""Query the recorded policy of each Infrahub branch, such as its approval rules and its limit on deletes."""

from typing import NamedTuple

from ledger.database.connections import Record, Session
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.lifecycle.policy_comparison import inherit_policy


class PolicyRecord(NamedTuple):
    """What one binding has of its own, before inheritance.

    Attributes:
        position: The position of its last ``policy.changed``, or 0.
        policy: The body of that event, or the defaults.
        approve_deletes: The sources whose present schedule makes their deletes wait.
    """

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
        return await self.resolve(binding_id, await self.read_record(binding_id), base_id, inherits=inherits)

    async def read_record(self, binding_id: int) -> PolicyRecord:
        """Return what a binding has recorded itself."""
        row = await self._session.fetch_one("policy_record", binding_id)
        position, policy = _parse_policy(row)
        return PolicyRecord(position, policy, row["approve_deletes"])

    async def resolve(
        self, binding_id: int, record: PolicyRecord, base_id: int | None, *, inherits: bool
    ) -> PolicyChanged:
        """Return the same as :meth:`read`, for a caller that has the binding's ``record``."""
        policy = record.policy
        sources = set(record.approve_deletes)
        if base_id is not None:
            base = await self.read_record(base_id)
            if policy.set_by == "default_branch" or (policy.set_by is None and base.policy.set_by == "worker"):
                policy = inherit_policy(base.policy, await self.get_worker_policy(binding_id))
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


def _parse_policy(row: Record | None) -> tuple[int, PolicyChanged]:
    if row is None or row["body"] is None:
        return 0, PolicyChanged(precedence=Precedence())
    return row["position"], PolicyChanged.model_validate_json(row["body"])
