"""Fuzzing of writes, whose outcome must match the oracle."""

from __future__ import annotations

from random import Random

from ledger.core.binding import DestinationBinding
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.infrahub.mutations import derive_client_id
from ledger.infrahub.write_surface import InfrahubWriteSurface
from ledger.plan.model import PlannedOperation
from tests.security.fuzz.responses.documents import corrupt, mutate, serialize
from tests.security.fuzz.responses.generate import build_intact, draw_response, randomize_transfer
from tests.security.fuzz.responses.oracle import Form, expect_outcome, is_read_back
from tests.security.fuzz.responses.results import CaseResult, check_error_text
from tests.security.fuzz.responses.server import FuzzResponse, FuzzTransport
from tests.support.fakes.scripted_infrahub import RUN_ID, URL
from tests.support.plans.lab_schema import lab_document
from tests.support.plans.operations import create, one, update

TOKEN = "CANARY_7F3A9C2E51D84B60_TOKEN"
"""Has the format of an error code, to detect leaks through the code field."""

BINDING = DestinationBinding(url=URL, branch="lab1")
_SITE_ID = "18ec9baa-2624-4515-e315-189fdf3551df"
_PLACE = {"peer_kind": "LabSite", "identity": {"name": "dc1"}}
_VLAN = create("LabVlan", {"vid": 7, "place": _PLACE}, {"vid": 7}, one("place", "LabSite", name="dc1"))
_CLIENT_ID = derive_client_id(BINDING, run_id=RUN_ID, operation_id=_VLAN.operation_id)

FORMS: tuple[tuple[Form, PlannedOperation], ...] = (
    (
        Form("LabSiteUpsert", "update", _SITE_ID),
        update("LabSite", {"name": "a"}, {"name": "a", "description": "b"}, destination_id=_SITE_ID),
    ),
    (Form("LabSiteUpsert", "create", None), create("LabSite", {"name": "a"}, {"name": "a"})),
    (Form("LabVlanCreate", "create", _CLIENT_ID), _VLAN),
)

SCHEMA = build_intact("schema", serialize(Random(0), lab_document()))


class Writes:
    """Runs the write surface against generated responses."""

    def __init__(self, surface: InfrahubWriteSurface, layer: FuzzTransport) -> None:
        self._surface = surface
        self._layer = layer

    async def run_random(self, random: Random) -> CaseResult:
        """Generate and run one case."""
        form, operation = random.choice(FORMS)
        return await self.check(form, operation, draw_response(random, form, TOKEN), _read_back(random))

    async def check(
        self, form: Form, operation: PlannedOperation, response: FuzzResponse, second: FuzzResponse
    ) -> CaseResult:
        """Run one write. Every attempt gets ``response``, and a read-back gets ``second``."""
        self._layer.requests.clear()
        self._layer.response = lambda request: second if b'"query":"query' in request.content else response
        expected = expect_outcome(form, response, TOKEN)
        if expected == "read back":
            expected = "applied" if is_read_back("LabVlan", _CLIENT_ID, second, TOKEN) else "unknown"
        peers = self._surface.new_peer_resolver()
        peers.remember("LabSite", {"name": "dc1"}, _SITE_ID)
        try:
            node_id = await self._surface.apply_planned_operation(operation=operation, peers=peers)
            outcome, violation = "applied", "" if node_id == (form.node_id or node_id) else "another id is returned"
        except ProvenUnwrittenError as error:
            outcome, violation = "unwritten", check_error_text(error, TOKEN)
        except OutcomeUnknownError as error:
            outcome, violation = "unknown", check_error_text(error, TOKEN)
            if error.sent != response.sent:
                violation = violation or f"called {'sent' if error.sent else 'unsent'}"
        except Exception as error:  # noqa: BLE001  # Any other exception is a finding.
            outcome, violation = "defect", f"{type(error).__name__}: {error}"
        if outcome != expected:
            violation = f"got {outcome}, expected {expected}; {violation}"
        return CaseResult(response.name, outcome, response.size, violation or self._sent_too_often(response))

    def _sent_too_often(self, response: FuzzResponse) -> str:
        """Report a repeated write, unless the first attempt provably never ran (FF24)."""
        sent = [request for request in self._layer.requests if b'"query":"mutation' in request.content]
        never_ran = response.status == 429 or (response.fault is not None and not response.sent)
        return "" if len(sent) == 1 or (never_ran and len(sent) == 2) else f"sent {len(sent)} times"


def _read_back(random: Random) -> FuzzResponse:
    """Draw a response to the read-back query, valid half of the time."""
    document = {"data": {"LabVlan": {"count": 1, "edges": [{"node": {"id": _CLIENT_ID}}]}}}
    if random.random() < 0.5:
        return build_intact("read back", serialize(random, document))
    text = serialize(random, mutate(random, document, TOKEN))
    return randomize_transfer(
        random, build_intact("read back, changed", corrupt(random, text) if random.random() < 0.3 else text)
    )
