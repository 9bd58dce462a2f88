"""The operator. She knows the real network, and uses only the product's commands."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from pydantic import SecretStr

from ledger import Application
from ledger.app.context import Context
from ledger.app.operator_backend import get_operator_backend
from ledger.app.ownership.resolve import SelectedValue
from ledger.app.ownership.transfer import transfer_ownership
from ledger.app.sync.schedules import trigger_sync
from ledger.app.sync.status import get_sync
from ledger.core.errors import ConflictError
from ledger.core.principal import Principal
from ledger.lifecycle.held_changes import HeldChange, HeldClaim
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.describe import format_object
from tests.simulations.month.delivery import BINDING_ID
from tests.simulations.month.model import DEVICE_SOURCES, Identity, Item, Model
from tests.simulations.month.nodes import Node, Nodes
from tests.support.harness.held_claims import read_rejected_claims, read_waiting_claims

Held = HeldChange | HeldClaim


def describe_change(change: Held) -> str:
    if isinstance(change, HeldClaim):
        verb = "release" if change.is_release else "rename" if change.is_doubted_rename else "claim"
        return f"{verb} {change.change.kind} {change.target[4:8]}"
    operation = change.operation
    cause = change.hold.cause if change.hold else "dependant"
    return f"{operation.action} {format_object(operation.kind, operation.identity)} [{cause}]"


def _get_serial(change: Held, rows: Iterable[Item]) -> str:
    """Return the serial that a change writes. That of a doubted row counts even if it is not written."""
    record = change.change.claim
    if isinstance(change, HeldClaim):  # The claim of a skipped row has none of its values, so she looks the row up.
        for item in rows:
            if item.kind == change.change.kind and str(item.row_id) in change.change.row_ids.values():
                return item.serial
    if change.is_doubted_rename and record and record.claim:
        return str(record.claim.values["serial"])
    return str(change.change.merge_operations().field_values.get("serial", ""))


def group_by_request(changes: Iterable[Held]) -> dict[str, list[Held]]:
    """Return changes by run id, in their order."""
    requests = defaultdict(list)
    for change in changes:
        requests[change.approval.run_id].append(change)
    return requests


class Person:
    """Decides as a remote caller with an approver's token.

    Attributes:
        approved: The changes that she has approved, until the checks take them.
        rejected_runs: The runs of which she has rejected a change.
    """

    def __init__(self, context: Context, token: SecretStr, model: Model, log: list[str]) -> None:
        self._context = context.on_behalf_of(Principal(name="grace", proof="database_login"))
        self._colleague = context.on_behalf_of(Principal(name="linus", proof="database_login"))
        self._api = Application(self._context)
        self._token = token
        self._model = model
        self._log = log
        self._owned: Mapping[str, ObjectOwnership] = {}
        self.approved: list[Held] = []
        self.rejected_runs: set[str] = set()

    async def list_waiting(self, source: str) -> list[Held]:
        ledger, name = await self._context.get_ledger(), self._model.sources[source].sync_name
        changes = await ledger.approvals.list_waiting_changes(BINDING_ID, name)
        return [*changes, *await read_waiting_claims(ledger, BINDING_ID, name)]

    async def list_rejected(self, source: str) -> list[Held]:
        ledger, name = await self._context.get_ledger(), self._model.sources[source].sync_name
        changes = await ledger.approvals.list_rejected_changes(BINDING_ID, name)
        return [*changes, *await read_rejected_claims(ledger, BINDING_ID, name)]

    async def get_ending(self, run_id: str) -> tuple[str, bool]:
        """Return the state of a run's proposal, and whether the ledger counts the writes on its branch as merged."""
        proposal = (await self._api.get_run(run_id)).proposal
        assert proposal is not None
        return proposal.state, bool(await (await self._context.get_ledger()).proposals.was_branch_merged(proposal))

    async def trigger(self, source: str) -> None:
        await trigger_sync(self._context, source)

    async def is_at_rest(self, source: str) -> bool:
        """Return whether a sync has no open decision and no open proposal, and is not failing."""
        return (await get_sync(self._context, source)).state in ("in_sync", "problems", "rejected")

    async def approve_revert(self, run_id: str) -> None:
        self._log.append("    she approves the revert")
        await self._api.approve(run_id, reason="It was a mistake.", token=self._token)

    async def transfer(self, old_name: str, new_name: str) -> str | None:
        """Transfer the ownership of a sync, or return why the product refuses."""
        try:
            await transfer_ownership(self._context, old_name, new_name, reason="A better name.", branch="main")
        except ConflictError as error:
            return str(error)
        return None

    async def resolve(self, node: Node, field: str, source: str) -> bool:
        """Let a colleague choose a source's value, so that she may approve it. Return whether it was in conflict."""
        name = self._model.sources[source].sync_name
        for shown in await self._api.conflicts(branch="main", resolved=True):
            if (shown.node_id, shown.field) == (node.id, field) and name in (shown.owner, shown.source):
                self._log.append(f"  her colleague chooses the {field} of {source} for {node}")
                selection = [SelectedValue(node_id=node.id, field=field, source=name)]
                await get_operator_backend(self._colleague).resolve_conflicts(
                    selection, url=shown.url, branch=shown.branch, shown_at=shown.position, reason="I looked."
                )
                return True
        return False

    async def review(self, source: str, nodes: Nodes, *, doubted: Collection[str] = ()) -> None:
        """Reject the waiting changes that are wrong or whose targets are ``doubted``, and approve the others."""
        for run, changes in group_by_request(await self.list_waiting(source)).items():
            if changes[0].approval.state != "waiting":  # It was approved, and then refused as out of date.
                continue
            await self._look_up_owners(changes)
            unwanted = [item for item in changes if item.target in doubted or not self._is_right(source, item, nodes)]
            remainder = await self._reject(run, unwanted, whole=len(unwanted) == len(changes)) if unwanted else run
            if remainder is not None:
                await self._approve(source, remainder)

    async def lift_rejections(self, source: str, nodes: Nodes) -> None:
        """Lift each rejection that has no wrong change."""
        for run, changes in group_by_request(await self.list_rejected(source)).items():
            await self._look_up_owners(changes)
            if all(self._is_right(source, change, nodes) for change in changes):
                self._note("lifts the rejection of", changes)
                await self._api.reopen(run, reason="It is right after all.", token=self._token)

    async def lift_mixed_rejections(self, source: str, nodes: Nodes) -> None:
        """Lift each rejection with a right delete among other changes, if a rule lets her decide on deletes again."""
        if not self._model.sources[source].deletes_need_approval:
            return
        for run, changes in group_by_request(await self.list_rejected(source)).items():
            await self._look_up_owners(changes)
            if any(change.is_doubted_rename for change in changes):
                continue
            deletes = [change for change in changes if change.change.action == "delete"]
            if any(self._is_right(source, delete, nodes) for delete in deletes):
                self._note("lifts the rejection of", changes)
                await self._api.reopen(run, reason="Ask again.", token=self._token)

    async def _reject(self, run: str, changes: list[Held], *, whole: bool) -> str | None:
        """Reject some changes of a request, and return the run that has the rest."""
        self._note("rejects", changes)
        self.rejected_runs.add(run)
        only = [] if whole else [change.target for change in changes]
        needs_approver = any(hold.cause == "approval_rule" for hold in changes[0].approval.request.holds)
        token = self._token if needs_approver else None  # With a token, only an approver could override her.
        remainder = (await self._api.reject(run, reason="Not this.", only=only, token=token)).remainder
        if whole and remainder is not None:  # A plain rejection leaves doubted renames waiting.
            self.rejected_runs.add(remainder)
            return (await self._api.reject(remainder, reason="Nor this.", token=token)).remainder
        return remainder

    async def _approve(self, source: str, run: str) -> None:
        changes = group_by_request(await self.list_waiting(source))[run]
        self._note("approves", changes)
        self.approved += changes
        await self._api.approve(run, reason="Checked.", token=self._token)

    def _is_right(self, source: str, change: Held, nodes: Nodes) -> bool:
        """Return False if a change gives up or overwrites a real object, or creates one that does not exist."""
        node = nodes.get(change.target)
        if isinstance(change, HeldClaim) and not change.is_doubted_rename:
            return node is None or not change.is_release or not self._needs_node(source, node.identity, nodes)
        if change.change.action == "delete":
            members = [nodes[member.id] for member in change.change.cascade if member.id in nodes]
            return not any(self._must_stay(source, member, nodes) for member in members)
        written = Identity(change.change.kind, _get_serial(change, self._model.export(source)))
        if change.change.action == "create":
            return self._model.find(written) is not None
        if node is None or not written.serial or written == node.identity:
            return True
        if change.is_doubted_rename and any(item.identity == written for item in self._model.with_reused_id):
            return False
        has_own_node = any(other.identity == written for other in nodes.values())
        return not has_own_node and not self._needs_node(source, node.identity, nodes)

    def _must_stay(self, source: str, node: Node, nodes: Nodes) -> bool:
        """Speak for another source only until that has claimed a node. From then on, the product must protect it."""
        claimants = self._owned[node.id].claimants if node.id in self._owned else []
        others = [name for name in DEVICE_SOURCES if self._model.sources[name].sync_name not in claimants]
        return any(self._needs_node(name, node.identity, nodes) for name in (source, *others))

    async def _look_up_owners(self, changes: Iterable[Held]) -> None:
        if node_ids := [member.id for change in changes for member in change.change.cascade]:
            ledger = await self._context.get_ledger()
            self._owned = (await ledger.ownership.read(BINDING_ID, node_ids)).objects

    def _needs_node(self, source: str, identity: Identity, nodes: Nodes) -> bool:
        is_only_node = sum(node.identity == identity for node in nodes.values()) == 1
        return source in self._model.list_sources(identity) and is_only_node

    def _note(self, verb: str, changes: Iterable[Held]) -> None:
        self._log.append(f"    she {verb} {', '.join(map(describe_change, changes))}")
