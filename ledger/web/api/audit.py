"""Routes for object state, verification, checkpoints, exports and proofs."""

from __future__ import annotations

from importlib.metadata import version
from typing import Annotated, Any

from fastapi import APIRouter, Depends, Path, Query, Request
from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import JSONResponse, Response

from ledger.app.audit.binding import BindingAudit
from ledger.app.audit.models import Evidence
from ledger.app.queries import models
from ledger.app.queries.audit_models import CheckpointView, KeyView, VerifyRequest, VerifyView
from ledger.app.queries.cursors import decode_cursor, encode_cursor
from ledger.app.queries.errors import build_not_found_error
from ledger.audit.checkpoints.signed_note import parse_verifying_key
from ledger.audit.export.layout import EVENT_ROW_GROUP_SIZE
from ledger.audit.history.window import parse_bound
from ledger.audit.model.errors import InvalidAuditFileError, KeyUnreadableError
from ledger.core.errors import UsageError
from ledger.events.commit import SourceName
from ledger.web.api.audit_streams import NDJSON, TAR, JobRunner
from ledger.web.api.runs import KindName
from ledger.web.errors import InvalidBoundError, InvalidEvidenceError
from ledger.web.permissions import BASE
from ledger.web.service import (
    ApiService,
    BindingId,
    CurrentCaller,
    CurrentCredentialCheck,
    ETag,
    Page,
    RunIdPath,
    Service,
    respond,
    respond_with_bytes,
)

router = APIRouter(prefix=BASE, tags=["audit"])

BoundText = Annotated[
    str,
    Field(
        max_length=64,
        description="A position, or an ISO 8601 date or time (UTC by default).",
        examples=["42", "2026-11-29T18:05:00+01:00"],
    ),
]
CheckpointPath = Annotated[int, Path(ge=1, le=2**63 - 2, description="The checkpoint's `event`.", examples=[7])]
OperationPath = Annotated[str, Path(pattern=r"^op_[0-9a-f]{16}$", examples=["op_0123456789abcdef"])]
_EMPTY_BODY = VerifyRequest()


def _get_runner(request: Request, service: Service, caller: CurrentCaller, check: CurrentCredentialCheck) -> JobRunner:
    return JobRunner(request, service, caller, check)


Jobs = Annotated[JobRunner, Depends(_get_runner)]


class StateQuery(BaseModel):
    """The parameters of a state request."""

    model_config = ConfigDict(extra="forbid")

    at: BoundText | None = Field(default=None, description="A position or time. Defaults to the latest event.")
    kind: KindName | None = Field(default=None, description="Only objects of this kind.")


class DiffQuery(BaseModel):
    """The parameters of a diff request."""

    model_config = ConfigDict(extra="forbid")

    start: BoundText = Field(alias="from")
    end: BoundText = Field(alias="to")
    kind: KindName | None = Field(default=None, description="Only objects of this kind.")


class ExportQuery(BaseModel):
    """The parameters of an export request."""

    model_config = ConfigDict(extra="forbid")

    row_group: int = Field(default=EVENT_ROW_GROUP_SIZE, ge=1, le=100_000, description="Events per Parquet row group.")
    ndjson: bool = Field(default=True, description="Also include the events as NDJSON.")


def _describe_stream(stream: str, record: str) -> dict[int | str, dict[str, Any]]:
    example = f'{{"stream":"{stream}","version":1}}\n{record}\n{{"stream":"{stream}","complete":true,"records":1}}\n'
    return {
        200: {
            "description": 'NDJSON: a header, one line per object, and a final line with `"complete":true`. '
            'Without that line, the stream is truncated. A line with `"complete":false` contains the error.',
            "content": {NDJSON: {"schema": {"type": "string"}, "example": example}},
        }
    }


@router.get(
    "/bindings/{binding_id}/state",
    response_class=Response,
    responses=_describe_stream(
        "state",
        '{"url":"http://infrahub.example","branch":"main","as_of":42,"object_key":"…","kind":"BuiltinTag",'
        '"identity":{"name":"red"},"fields":{"name":"red"},"position":41,"recorded_at":"…","run_id":"…",'
        '"node_id":"…","in_doubt":[],"delete_recorded":null}',
    ),
    summary="Get the recorded state of all objects",
)
async def get_state(jobs: Jobs, binding_id: BindingId, query: Annotated[StateQuery, Query()]) -> Response:
    """Stream the same records as `replay --state`."""
    audit = await _get_audit(jobs.service, binding_id)
    position = await _resolve_bound(audit, query.at, "at")
    etag = await _compute_etag(audit, query.kind, position)
    return etag.check(jobs.request) or await jobs.stream_records(
        audit, lambda audit: audit.iter_states(position, query.kind), "state", etag.headers
    )


@router.get(
    "/bindings/{binding_id}/state/diff",
    response_class=Response,
    responses=_describe_stream(
        "state-diff",
        '{"url":"http://infrahub.example","branch":"main","from":20,"to":42,"object_key":"…","kind":"BuiltinTag",'
        '"identity":{"name":"red"},"change":"changed","fields":{"description":{"before":"a","after":"b"}},'
        '"position":41,"recorded_at":"…","run_id":"…","in_doubt":[],"delete_recorded":null}',
    ),
    summary="Compare the state at two positions or times",
)
async def get_diff(jobs: Jobs, binding_id: BindingId, query: Annotated[DiffQuery, Query()]) -> Response:
    """Stream the same records as `replay --diff`. If `to` is before `from`, the changes are reversed."""
    audit = await _get_audit(jobs.service, binding_id)
    start, end = await _resolve_bound(audit, query.start, "from"), await _resolve_bound(audit, query.end, "to")
    etag = await _compute_etag(audit, query.kind, start, end)
    return etag.check(jobs.request) or await jobs.stream_records(
        audit, lambda audit: audit.iter_changes(start, end, query.kind), "state-diff", etag.headers
    )


@router.get(
    "/bindings/{binding_id}/ownership",
    response_class=Response,
    responses=_describe_stream("ownership", '{"position":42,"precedence":{"sources":[],"kinds":{},"fields":{}}}'),
    summary="Get the claims and owners of all objects",
)
async def get_ownership(jobs: Jobs, binding_id: BindingId) -> Response:
    """Stream the position and the precedence, then the `node_id`, `kind`, `claims` and `owners` of each object."""
    audit = await _get_audit(jobs.service, binding_id)
    return await jobs.stream_records(audit, BindingAudit.iter_ownership, "ownership", {"Cache-Control": "no-store"})


@router.get(
    "/bindings/{binding_id}/rejections",
    response_class=Response,
    responses=_describe_stream("rejections", '{"fingerprint":"…","run_id":"…","note":"rejected by grace: …"}'),
    summary="Get the rejected changes of a source",
)
async def get_rejections(jobs: Jobs, binding_id: BindingId, source: SourceName) -> Response:
    """Stream the changes that the source's plans skip until an approver reopens them."""
    audit, headers = await _get_audit(jobs.service, binding_id), {"Cache-Control": "no-store"}
    return await jobs.stream_records(audit, lambda audit: audit.iter_rejections(source), "rejections", headers)


@router.post("/bindings/{binding_id}/verify", response_model=VerifyView, summary="Verify a binding")
async def verify(jobs: Jobs, binding_id: BindingId, body: VerifyRequest = _EMPTY_BODY) -> Response:
    """Return the same report as `verify`. If you do not trust this server, verify an export instead."""
    audit = await _get_audit(jobs.service, binding_id)
    evidence = _parse_evidence(jobs.service, body)
    audit.require_own_checkpoints(evidence)
    report = await jobs.run(audit, lambda audit: audit.verify(evidence))
    return JSONResponse(report.to_dict())


@router.get(
    "/bindings/{binding_id}/checkpoints", response_model=models.Page[CheckpointView], summary="List checkpoints"
)
async def list_checkpoints(request: Request, service: Service, binding_id: BindingId, query: Page) -> Response:
    """Return the recorded checkpoints, newest first. They are not verified."""
    audit = await _get_audit(service, binding_id)
    scope = ["checkpoints", binding_id]
    before = None if query.cursor is None else decode_cursor(query.cursor, scope, (int,))[0]
    checkpoints = await audit.list_checkpoints(before=before, limit=query.limit + 1)
    items = [CheckpointView.from_record(checkpoint) for checkpoint in checkpoints[: query.limit]]
    cursor = encode_cursor(scope, (items[-1].event,)) if len(checkpoints) > query.limit else None
    return respond(request, models.Page(items=items, next=cursor))


@router.get(
    "/bindings/{binding_id}/checkpoints/{checkpoint}",
    response_class=Response,
    responses={200: {"content": {"text/plain": {"schema": {"type": "string"}}}}},
    summary="Download a checkpoint",
)
async def get_checkpoint(
    request: Request, service: Service, binding_id: BindingId, checkpoint: CheckpointPath
) -> Response:
    """Return the checkpoint as a C2SP signed note. Store it where the database's owner cannot change it."""
    audit = await _get_audit(service, binding_id)
    for record in await audit.list_checkpoints(before=checkpoint + 1, limit=1):
        if record.event_position == checkpoint and record.body is not None:
            note, name = record.body.note.encode(), f"{record.body.position:012}.note"
            return respond_with_bytes(request, note, media_type="text/plain; charset=utf-8", name=name)
    raise build_not_found_error(
        f"checkpoint {checkpoint}", f"list them with GET {BASE}/bindings/{binding_id}/checkpoints"
    )


@router.get("/checkpoint-keys", response_model=list[KeyView], summary="List checkpoint keys")
async def list_keys(request: Request, service: Service) -> Response:
    """Return this server's public keys. Confirm them through another channel before you trust them."""
    keys = service.keys.list_keys()
    return respond(request, [KeyView(name=item.key.name, signs=item.signs, key=item.key.to_text()) for item in keys])


@router.get(
    "/bindings/{binding_id}/export",
    response_class=Response,
    responses={
        200: {
            "description": "A tar archive of one folder. It is truncated unless its last file is `manifest.json`.",
            "content": {TAR: {"schema": {"type": "string", "format": "binary"}}},
        }
    },
    summary="Export a binding",
)
async def export(jobs: Jobs, binding_id: BindingId, query: Annotated[ExportQuery, Query()]) -> Response:
    """Stream the same files as `export`. `verify --export` checks them offline."""
    audit = await _get_audit(jobs.service, binding_id)
    return await jobs.stream_export(audit, row_group_size=query.row_group, ndjson=query.ndjson)


@router.get(
    "/bindings/{binding_id}/runs/{run_id}/proofs/{operation_id}",
    response_class=Response,
    responses={200: {"content": {"application/json": {"schema": {"type": "object"}}}}},
    summary="Download the proof of an operation",
)
async def get_proof(jobs: Jobs, binding_id: BindingId, run_id: RunIdPath, operation_id: OperationPath) -> Response:
    """Return the same file as `prove`. `verify --proof` checks it offline."""
    audit = await _get_audit(jobs.service, binding_id)
    proof = await jobs.run(audit, lambda audit: audit.prove(run_id, operation_id))
    return respond_with_bytes(jobs.request, proof.content, name=f"{run_id}-{operation_id}.json")


async def _get_audit(service: ApiService, binding_id: int) -> BindingAudit:
    return BindingAudit(service.reader.ledger, await service.reader.get_binding_row(binding_id))


async def _compute_etag(audit: BindingAudit, kind: str | None, *positions: int) -> ETag:
    hashes = [await audit.get_hash(position) for position in positions]
    return ETag.compute(repr((version("apply-ledger"), audit.row.id, kind, positions)).encode(), *hashes)


async def _resolve_bound(audit: BindingAudit, text: str | None, parameter: str) -> int:
    try:
        bound = None if text is None else parse_bound(text, option=parameter, upper=True)
    except UsageError as exc:  # replaced, because API errors never echo the request
        raise InvalidBoundError(
            f"The parameter '{parameter}' is neither a position nor a time.",
            checked=f"the parameter {parameter}",
            expected=exc.expected,
            found="another value",
            next_action="pass an event position or an ISO 8601 time",
        ) from None
    return await audit.resolve(bound)


def _parse_evidence(service: ApiService, body: VerifyRequest) -> Evidence:
    notes = {f"checkpoints {index}": text.encode() for index, text in enumerate(body.checkpoints)}
    if body.resume_from is not None:
        notes["resume_from"] = body.resume_from.encode()
    keys = [] if body.keys else service.keys.load_public_keys()
    try:
        keys += [parse_verifying_key(text) for text in body.keys]
        return Evidence.load(keys, notes, None if body.resume_from is None else "resume_from")
    except (KeyUnreadableError, InvalidAuditFileError) as exc:
        subject = "public key" if isinstance(exc, KeyUnreadableError) else "checkpoint"
        raise InvalidEvidenceError(
            f"The request contains an invalid {subject}.",
            checked=f"each {subject} in the body",
            expected=exc.expected,
            found="another value",
            next_action=f"send the complete, unchanged text of the {subject}",
        ) from None
