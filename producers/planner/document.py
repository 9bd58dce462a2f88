"""Planning of a document: observe the destination, compile the operations and write the run directory."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from ledger.core.errors import Finding
from producers.diff.planner import ComputedPlan
from producers.documents.compiler import Compiler, locate, select_fields
from producers.documents.graph import Graph
from producers.documents.model import Document, DocumentRefusedError
from producers.documents.tenants import check_tenants, find_tenant_links
from producers.errors import PlanRefusedError
from producers.extract.loading import Explainer
from producers.extract.records import SourceRecord
from producers.planner.declared_planner import StatePlanner
from producers.planner.request import PlanRequest
from producers.planner.run import PlannedRun, Run, open_run

_MAPPING_ADVICE = re.compile(r"\b(map|mapping|filter|source|rows)\b")


async def make_document_plan(
    document: Document,
    request: PlanRequest,
    *,
    name: str,
    tenant_relationship: str | None = None,
) -> PlannedRun:
    """Plan a checked document as the source ``name``. The other arguments are those of ``make_plan``.

    Raises:
        SyncBusyError: Another process is planning this source.
        IncompleteExtractionError: The destination could not be read completely.
        DocumentRefusedError: The document does not fit the destination's objects, or a delete is blocked.
    """
    options = replace(
        request.options, continue_on_error=False
    )  # A reconcile would delete the object of a skipped entry.
    with open_run(name, replace(request, options=options)) as run:
        run.warnings += document.warnings

        async def plan() -> PlannedRun:
            planner, computed = await _compute(run, document, tenant_relationship or "", request.explain)
            return await planner.save(computed, config_version=document.digest)

        return await run.plan_incrementally(plan)


async def _compute(
    run: Run, document: Document, tenant: str, explain: Explainer | None
) -> tuple[StatePlanner, ComputedPlan]:
    schema = await run.reader.schema()
    fields = select_fields(document.operations, schema)
    links = find_tenant_links(schema, tenant, fields) if tenant else {}
    for kind, names in links.items():
        fields.setdefault(kind, set()).update(names, [tenant])
    planner = await StatePlanner.observe(run, fields, explain=explain)
    findings: list[Finding] = []

    def compile_operations(*, destroys: bool) -> Compiler:
        compiler = Compiler(Graph(planner.mapping, planner.destination, planner.nodes), findings)
        compiler.compile([item for item in document.operations if (item.action == "destroy") == destroys])
        return compiler

    compiler = await run.reporter.run_in_thread(partial(compile_operations, destroys=True))
    run.warnings += (f"{locate(item)}: the destroy matches no {item.kind}." for item in compiler.unmatched)
    await planner.delete_first(compiler.locate_deletes(), compiler.check_cascade)
    compiler = await run.reporter.run_in_thread(partial(compile_operations, destroys=False))
    deletes = compiler.locate_deletes()
    findings += check_tenants(compiler.graph, tenant, links, deletes)
    try:
        computed = await planner.compute(compiler.graph.stated.values(), deletes, compiler.check_cascade)
    except PlanRefusedError as exc:
        raise DocumentRefusedError([*findings, *_locate(exc.findings, planner.records)]) from None
    if findings:
        raise DocumentRefusedError(findings)
    if computed.claims is not None and all(item.action == "destroy" for item in document.operations):
        computed.claims = []  # A teardown says nothing about the other objects.
    return planner, computed


def _locate(findings: Sequence[Finding], records: Mapping[str, SourceRecord]) -> Iterator[Finding]:
    """Add the entry (S80) to the planner's findings, and replace advice about mappings."""
    subjects = {item: record for record in records.values() for error in record.errors for item in error.findings}
    for finding in findings:
        changes = {}
        if record := subjects.get(finding):
            changes["message"], changes["checked"] = (
                text if record.label in text else f"{record.label}: {text}"
                for text in (finding.message, finding.checked)
            )
            if _MAPPING_ADVICE.search(finding.next_action):
                changes["next_action"] = "correct the document and plan again"
        yield Finding(**dict(finding) | changes)
