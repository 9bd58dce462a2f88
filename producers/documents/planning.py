"""The entry point for a document: observe the destination, compile the operations, and save their plan."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial

from ledger.core.errors import ConfigurationError, Finding
from ledger.core.schema import DestinationSchema, Relationship
from ledger.core.text import with_close_match
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.errors import DestinationIdentityCollisionError
from producers.documents.compiler import Compiler, locate, select_fields
from producers.documents.graph import Graph, add_template_fields
from producers.documents.model import Document, DocumentRefusedError, InvalidDocumentError, Operation
from producers.errors import InvalidRowError
from producers.planner.declared import DeclaredObject
from producers.planner.declared_planner import (
    DeleteRequest,
    FirstDeletes,
    compute_declared_plan,
    delete_first,
    observe_destination,
)
from producers.planner.model import ComputedPlan, Context, Row
from producers.planner.request import PlanRequest
from producers.planner.result import Plan
from producers.planner.run import Run, open_run
from producers.planner.templates import check_unlisted_copies


async def make_document_plan(
    document: Document, request: PlanRequest, *, name: str, tenant_relationship: str | None = None
) -> Plan:
    """Plan a parsed document, and write the run directory.

    Args:
        document: The operations.
        request: The destination and the options.
        name: The source under which the document claims its objects.
        tenant_relationship: The relationship that assigns objects to tenants, if references must stay within one.

    Raises:
        SyncBusyError: Another process is planning this source.
        IncompleteExtractionError: The destination could not be read completely.
        DocumentRefusedError: The document does not fit the destination's objects, or a delete is blocked.
    """
    # An entry is never skipped, because a reconcile would then delete its object.
    request = replace(request, options=replace(request.options, continue_on_error=False))
    with open_run(name, request) as run:
        run.warnings += document.warnings
        return await run.plan_incrementally(partial(_plan, run, document, tenant_relationship or ""))


async def _plan(run: Run, document: Document, tenant: str) -> Plan:
    schema = await run.request.reader.schema()
    fields = select_fields(document.operations, schema)  # What to read from the destination, by kind.
    add_template_fields(schema, fields)
    tenant_links = find_tenant_links(schema, tenant, fields) if tenant else {}
    for kind, names in tenant_links.items():
        fields.setdefault(kind, set()).update(names, [tenant])
    observed = await observe_destination(run, fields, provider="document")

    # Destroys run first, wherever they stand, and the other operations do not see what they remove.
    findings: list[Finding] = []
    destroys = [operation for operation in document.operations if operation.action == "destroy"]
    first = await _plan_destroys(run, observed, destroys, findings)

    writes = [operation for operation in document.operations if operation.action != "destroy"]
    compiler = await run.reporter.run_in_thread(_compile, first.context, writes, findings)
    deletes = compiler.locate_deletes()
    findings += check_tenants(compiler.graph, tenant, tenant_links, deletes)
    objects = compiler.copies.list_needed()
    computed = await compute_declared_plan(run, first, objects, DeleteRequest(deletes, compiler.explain_kept))

    findings += _locate_findings(computed, objects, compiler)
    if findings:
        raise DocumentRefusedError(findings)
    reconciles = [operation for operation in writes if operation.action == "reconcile"]
    reconciled_kinds = {kind for operation in reconciles for kind in operation.selector.kinds}
    check_unlisted_copies(first.context, computed.drafts, reconciled_kinds, computed.problems)
    if computed.claims is not None:
        # A document that only destroys says nothing about the source's other objects, so it must not release them.
        claims = _drop_claims_on_copies(computed, objects, compiler) if writes else []
        computed = replace(computed, claims=claims)
    return await run.save(first.context, computed, source_snapshot=[], config_version=document.digest)


async def _plan_destroys(
    run: Run, observed: Context, destroys: Sequence[Operation], findings: list[Finding]
) -> FirstDeletes:
    compiler = await run.reporter.run_in_thread(_compile, observed, destroys, findings)
    run.warnings += [f"{locate(item)}: the destroy matches no {item.kind}." for item in compiler.unmatched]
    return await delete_first(run, observed, DeleteRequest(compiler.locate_deletes(), compiler.explain_kept))


def _compile(context: Context, operations: Sequence[Operation], findings: list[Finding]) -> Compiler:
    compiler = Compiler(Graph(context.mapping, context.destination), findings)
    compiler.compile(operations)
    return compiler


def _drop_claims_on_copies(
    computed: ComputedPlan, objects: Sequence[DeclaredObject], compiler: Compiler
) -> list[ClaimChange]:
    """Return the claims without what was copied from templates.

    A copy that no entry describes is planned only because something refers to it, as a cable does to an interface of a
    new device. Its values and its own peers come from the template, so the document claims neither. What remains are
    the links that other objects set, and that are claimed on the copy's end, such as the interface's cable.
    """
    copies: dict[str, DeclaredObject] = {}  # By the id of the create.
    for item, row in zip(objects, computed.matches.rows, strict=True):
        if item.id in compiler.copies.implicit:
            copies[canonical_operation_id("create", row.kind, row.ref.identity)] = item
    claims = []
    for change in computed.claims or ():
        if change.node not in copies or change.claim is None:
            claims.append(change)
            continue
        copied_links = copies[change.node].peers
        links = {name: peer for name, peer in change.claim.links.items() if name not in copied_links}
        if links:
            claims.append(change.model_copy(update={"claim": Claim(links=links)}))
    return claims


def _locate_findings(computed: ComputedPlan, objects: Sequence[DeclaredObject], compiler: Compiler) -> list[Finding]:
    """Return the findings of a plan as the author of a document needs them."""
    located = {}
    for item, row in zip(objects, computed.matches.rows, strict=True):
        for finding in computed.problems.get_errors(row.record):
            is_collision = finding.code == DestinationIdentityCollisionError.code
            explanation = compiler.explain_taken_key(item.id) if is_collision else None
            if explanation is not None:
                problem, next_action = explanation
                message = f"{row.record.label}: {problem}."
                located[finding] = Finding(code=finding.code, message=message, next_action=next_action)
            # The planner's own errors name their entry. Those of validation do not, and they advise on a mapping.
            elif finding.code != InvalidRowError.code:
                located[finding] = _locate_finding(finding, row)
    return [located.get(finding, finding) for finding in computed.findings]


def _locate_finding(finding: Finding, row: Row) -> Finding:
    values = dict(finding)
    values.update(message=f"{row.label}: {finding.message}", next_action="correct the document and plan again")
    return Finding(**values)


# Tenant isolation: an object of a tenant may refer only to objects of that tenant, or to shared ones such as tags.


def find_tenant_links(schema: DestinationSchema, tenant: str, written: Collection[str]) -> dict[str, set[str]]:
    """Return the references to check when the ``written`` kinds change, for every kind at either of their ends.

    Raises:
        ConfigurationError: No kind has the relationship ``tenant``.
    """
    kinds = {name: kind for name, kind in schema.kinds.items() if kind.is_node and tenant in kind.relationships}
    if not kinds:
        hint = with_close_match(tenant, sorted({name for kind in schema.kinds.values() for name in kind.relationships}))
        raise ConfigurationError(
            f"No kind has the tenant relationship {hint}.",
            next_action="correct the setting tenant_relationship",
        )
    links: dict[str, set[str]] = {}
    for name, kind in kinds.items():
        for link in kind.relationships.values():
            if link.name == tenant or link.read_only:
                continue
            for peer in kinds.keys() & schema.concrete_kinds(link.peer):
                if (name in written or peer in written) and not _is_mirror(schema, link, peer):
                    links.setdefault(name, set()).add(link.name)
                    links.setdefault(peer, set())  # check_tenants takes a kind that is not listed as shared.
    return links


def check_tenants(graph: Graph, tenant: str, links: dict[str, set[str]], deleted: Collection[str]) -> Iterator[Finding]:
    """Yield an error for each reference across tenants that the document declares or brings about.

    Args:
        graph: The destination after the document's operations.
        tenant: The name of the tenant relationship.
        links: The result of :func:`find_tenant_links`.
        deleted: The ids of the objects that the document deletes.
    """
    for holder in graph.find(kinds=links, fields={}):  # Every object of these kinds.
        own_tenants = set(graph.get(holder, tenant))
        if not own_tenants or holder in deleted:
            continue
        for name in sorted(links[graph.get_kind(holder).kind]):
            for peer in graph.get(holder, name):
                is_shared = graph.get_kind(peer).kind not in links
                if is_shared or peer in deleted or set(graph.get(peer, tenant)) == own_tenants:
                    continue
                if _is_caused_by_document(graph, holder, name, peer, tenant):
                    yield from _build_error(graph, holder, name, peer, tenant).findings


def _is_mirror(schema: DestinationSchema, link: Relationship, peer_kind: str) -> bool:
    """Return whether a relationship only lists its peers' references, as a site's ``devices`` does."""
    reverse = schema.find_reverse(link, peer_kind)
    return link.cardinality == "many" and reverse is not None and reverse.cardinality == "one"


def _is_caused_by_document(graph: Graph, holder: str, name: str, peer: str, tenant: str) -> bool:
    """Return whether the document declares a link, adds it from its other end, or gives either end another tenant."""
    if holder in graph.declared and name in graph.declared[holder].peers:
        return True
    if peer not in _get_observed(graph, holder, name):
        return True
    return any(set(graph.get(end, tenant)) != _get_observed(graph, end, tenant) for end in (holder, peer))


def _get_observed(graph: Graph, object_id: str, name: str) -> set[str]:
    node = graph.nodes.get(object_id)
    return {pointer.id for pointer in node.get_pointers(name)} if node else set()


def _build_error(graph: Graph, holder: str, name: str, peer: str, tenant: str) -> InvalidDocumentError:
    def describe_tenants(object_id: str) -> str:
        return " and ".join(map(graph.describe, graph.get(object_id, tenant))) or "no tenant"

    involved = (holder, peer, *graph.get(holder, tenant), *graph.get(peer, tenant))
    origin = next((graph.declared[end].origin for end in involved if end in graph.declared), "The document")
    return InvalidDocumentError(
        f"{origin}: {graph.describe(holder)} refers in {name} to {graph.describe(peer)}, which is outside its tenant: "
        f"it belongs to {describe_tenants(peer)}, not to {describe_tenants(holder)}.",
        next_action="put both objects in the same tenant, or give each tenant its own copy",
    )
