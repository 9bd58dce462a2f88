"""Query the recorded policy of each Infrahub branch, such as its approval rules and its limit on deletes."""

from ledger.database.connections import Session
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.lifecycle.policy_comparison import inherit_policy
from ledger.store.schedules import ScheduleQueries


class PolicyQueries:
    """The recorded policies of destinations."""

    def __init__(self, session: Session, schedules: ScheduleQueries) -> None:
        self._session = session
        self._schedules = schedules

    async def read(self, binding_id: int, base_id: int | None, *, inherits: bool = True) -> PolicyChanged:
        """Return the recorded policy of a binding, with the present schedules' ``approve_deletes``.

        ``base_id`` is the default branch, if the binding is a different branch. A policy that a worker has declared for
        the default branch applies to each branch for which no worker has an entry. Any other policy of the default
        branch applies only to a branch that ``inherits`` and has no policy yet.
        """
        position, policy = await self.get_last(binding_id)
        sources = set(await self._schedules.list_approve_deletes(binding_id))
        if base_id is not None:
            _, base_policy = await self.get_last(base_id)
            if policy.set_by == "default_branch" or (policy.set_by is None and base_policy.set_by == "worker"):
                policy = inherit_policy(base_policy, await self.get_worker_policy(binding_id))
            elif inherits and position == 0:
                policy = base_policy.model_copy(update={"deliver": "direct"})
            if inherits or policy.set_by == "default_branch":
                sources.update(await self._schedules.list_approve_deletes(base_id))
        return policy.model_copy(update={"approve_deletes": sorted(sources)})

    async def get_last(self, binding_id: int, *, until: int | None = None) -> tuple[int, PolicyChanged]:
        """Return the position and body of the last ``policy.changed`` up to a position, or 0 and the defaults."""
        row = await self._session.fetch_optional("policy_at", binding_id, until)
        if row is None:
            return 0, PolicyChanged(precedence=Precedence())
        return row["position"], PolicyChanged.model_validate_json(row["body"])

    async def get_worker_policy(self, binding_id: int) -> PolicyChanged | None:
        """Return the last policy that a worker has declared for exactly this binding, or None."""
        body = await self._session.fetch_value("worker_policy", binding_id)
        return None if body is None else PolicyChanged.model_validate_json(body)

    async def list_declared_branches(self, url: str) -> list[str]:
        """Return the branches of a server whose present policy comes from an entry of their own in a worker."""
        return [row["branch"] for row in await self._session.fetch_all("declared_branches", url)]
