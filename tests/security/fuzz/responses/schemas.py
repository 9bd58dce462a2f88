"""Fuzzing of schema documents, which must be usable or raise an expected error."""

from __future__ import annotations

import copy
from random import Random
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.infrahub.destination import InfrahubOpener
from tests.security.fuzz.responses.documents import corrupt, mutate, serialize
from tests.security.fuzz.responses.generate import build_intact, draw_response, randomize_transfer
from tests.security.fuzz.responses.leaks import leaks
from tests.security.fuzz.responses.oracle import Form
from tests.security.fuzz.responses.results import CaseResult, check_error_text
from tests.security.fuzz.responses.server import FuzzResponse, FuzzTransport
from tests.security.fuzz.responses.writes import BINDING, FORMS, TOKEN
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard, lab_settings
from tests.support.plans.lab_schema import lab_document
from tests.support.servers.sandbox import build_settings_lookup

_DOCUMENT = lab_document()
_SITE_ID = "18ec9baa-2624-4515-e315-189fdf3551df"


class Schemas:
    """Opens a destination with a corrupted schema and writes one operation."""

    async def run_random(self, random: Random) -> CaseResult:
        """Generate and run one case."""
        schema = _schema(random)
        form, operation = random.choice(FORMS)
        response = build_intact(
            "confirmation", serialize(random, {"data": {form.field: {"ok": True, "object": _object(form)}}})
        )
        layer = FuzzTransport(lambda request: response if request.method == "POST" else schema)
        opener = InfrahubOpener(build_settings_lookup(lab_settings(token=TOKEN, attempts=1)), factory=lambda: layer)
        try:
            async with opener(BINDING, run_id=RUN_ID, guard=Guard()) as destination:
                peers = destination.writes.new_peer_resolver()  # type: ignore[union-attr]  # Infrahub's own surface
                peers.remember("LabSite", {"name": "dc1"}, _SITE_ID)
                await destination.writes.apply_planned_operation(operation=operation, peers=peers)  # type: ignore[union-attr]
            outcome, violation = "schema used", ""
        except ApplyLedgerError as error:
            outcome, violation = f"schema refused, {type(error).__name__}", check_error_text(error, TOKEN)
        except Exception as error:  # noqa: BLE001  # Any other exception is a finding.
            outcome, violation = "defect", f"{type(error).__name__}: {error}"
        return CaseResult(f"schema, {schema.name}", outcome, schema.size, violation)


def _object(form: Form) -> dict[str, Any]:
    return {"id": form.node_id or "new-1"}


def _schema(random: Random) -> FuzzResponse:
    if random.random() < 0.2:
        return draw_response(random, Form("nodes", "create", None), TOKEN)
    document: Any = copy.deepcopy(_DOCUMENT)
    for _ in range(random.choice([1, 1, 2, 4])):
        document = mutate(random, document, TOKEN)
    text = serialize(random, document)
    if random.random() < 0.1 and not leaks(text.decode("utf-8", "replace"), TOKEN):
        text = corrupt(random, text)
    return randomize_transfer(random, build_intact("changed", text))
