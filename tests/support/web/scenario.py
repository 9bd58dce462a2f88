"""A ledger with content for every dashboard page, including malicious text.

It adds rejected messages, a worker, a checkpoint and these runs to the audit scenario:

    run-hostile   has malicious text in every free-form field, and ends with an unknown outcome
    run-refused   is refused with many findings
    run-waits     is committed but never started
"""

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from ledger.audit.integrity.checkpoint import publish_checkpoint
from ledger.audit.integrity.keys import KeyFolder
from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding
from ledger.events.bodies.operations import OperationFailed, OperationUnknown
from ledger.events.bodies.runs import PlanRefused, Truncation
from ledger.events.envelope import new_outcome
from ledger.plan.canonical import canonical_json_bytes, object_key
from ledger.store.inbox import MessageLocation
from tests.support.ledgers.audit_scenario import TAG, changed_tag, commit, make_covered_plan, record_audit_scenario, tag
from tests.support.ledgers.events import BRANCH, URL
from tests.support.ledgers.recorded_runs import RecordedPlan, Recorder, copy_scenario, make_commit, make_plan
from tests.support.plans.operations import create, one
from tests.support.servers.postgres import PostgresServer

SCRIPT = "<script>window.ran = 1</script>"
PICTURE = "\"'><img src=x onerror='window.ran = 1'>"
REVERSED = "\u202egpj.exe\u2066 \u200b\u0007\u2028,\u0085}\u2029 {{ 7 * 7 }}"
ENDLESS = "x" * 10_000
HOSTILE = (SCRIPT, PICTURE, REVERSED, ENDLESS)
ALL_HOSTILE = " ".join((SCRIPT, PICTURE, REVERSED, ENDLESS))
HOSTILE_ACTOR = f"{SCRIPT} {PICTURE} {REVERSED}"

HOSTILE_RUN = make_covered_plan(
    "run-hostile",
    "netbox",
    [
        *(tag(name, description=f"about {name}", **{f"field {PICTURE}": name}) for name in HOSTILE),
        changed_tag("red", description=ALL_HOSTILE, tags=[SCRIPT, REVERSED]),
        create(
            "LocationSite", {"name": SCRIPT}, {"name": SCRIPT}, one("parent", "LocationRegion", name=f"over {PICTURE}")
        ),
    ],
    {"red": {"description": f"was {ALL_HOSTILE}"}},
)
REFUSED_RUN = make_covered_plan("run-refused", "library", [tag("violet")])
OBJECT_PAGES = {name: object_key(TAG, {"name": name}).hex() for name in ("red", "blue", "green", *HOSTILE)}
SITE_PAGE = object_key("LocationSite", {"name": SCRIPT}).hex()


def make_small_plan(run_id: str) -> RecordedPlan:
    """Build a plan that creates one tag, with the coverage that the pages of its run need."""
    return make_covered_plan(run_id, "netbox", [tag(f"tag of {run_id}")])


async def record_dashboard_scenario(recording: Recorder) -> None:
    """Record the scenario."""
    await record_audit_scenario(recording)
    await _record_hostile_run(recording)
    await _record_refused_run(recording)
    await commit(recording, make_small_plan("run-waits"), actor="ada", reason="when somebody comes")
    ledger = recording.ledger
    other_binding = DestinationBinding(
        url="http://other.example/instance", branch=f"{SCRIPT} {PICTURE} {REVERSED}"[:200]
    )
    other = await ledger.bindings.register(other_binding)
    lost = make_commit(make_plan("run-lost", creates=1)).model_copy(
        update={"binding": other_binding.normalised(), "actor": HOSTILE_ACTOR, "reason": ALL_HOSTILE}
    )
    await ledger.inbox.submit_commit(other, lost)
    for offset, text in enumerate(HOSTILE):
        location = MessageLocation("plan-commits", 0, offset)
        await ledger.inbox.refuse_message(location, digest=bytes(32), findings=[_make_finding(text)], binding=None)
    await ledger.workers.send_heartbeat("worker-1", host=PICTURE, serves=[other_binding], ttl=86_400.0)
    row = next(row for row in await ledger.bindings.list_all() if row.id == recording.binding_id)
    with TemporaryDirectory() as folder:
        keys = KeyFolder(Path(folder))
        keys.create("shown")
        await publish_checkpoint(ledger, row, keys, Path(folder))


async def _record_hostile_run(recording: Recorder) -> None:
    await commit(recording, HOSTILE_RUN, actor=HOSTILE_ACTOR, reason=ALL_HOSTILE)
    await recording.started(HOSTILE_RUN)
    for ordinal in range(len(HOSTILE_RUN.operations) - 2):
        await recording.outcome(HOSTILE_RUN, ordinal, "applied")
    failed = OperationFailed(error="RefusedError", message=ALL_HOSTILE, next_action=ALL_HOSTILE)
    await record_outcome(recording, HOSTILE_RUN, len(HOSTILE_RUN.operations) - 2, "failed", failed)
    unknown = OperationUnknown(error="ReadTimeout", message=ALL_HOSTILE, sent=True, next_action=ALL_HOSTILE)
    await record_outcome(recording, HOSTILE_RUN, len(HOSTILE_RUN.operations) - 1, "unknown", unknown)
    await recording.ended(HOSTILE_RUN, "run.interrupted")


async def record_outcome(
    recording: Recorder, plan: RecordedPlan, ordinal: int, outcome: str, body: OperationFailed | OperationUnknown
) -> None:
    """Append the first attempt at an operation, with a given body."""
    event = new_outcome(
        body,
        url=URL,
        branch=BRANCH,
        run_id=plan.run_id,
        operation_id=plan.operations[ordinal].operation_id,
        ordinal=ordinal,
        attempt=1,
    )
    await recording.writer.append(recording.lease, [event])


async def _record_refused_run(recording: Recorder) -> None:
    await commit(recording, REFUSED_RUN, actor=HOSTILE_ACTOR, reason="ticket 9")
    findings = [_make_finding(text) for text in HOSTILE] * 3
    all_findings = [finding.model_dump(mode="json") for finding in findings] * 5
    cut = Truncation(
        total=len(all_findings), sha256=await recording.ledger.plans.store_detail(canonical_json_bytes(all_findings))
    )
    await recording.event("plan.refused", PlanRefused(findings=findings, truncation=cut), REFUSED_RUN.run_id, n=0)


def _make_finding(text: str) -> Finding:
    return Finding(
        code="PeerNotFoundError", message="It failed.", checked=text, expected=text, found=text, next_action=text
    )


def create_dashboard_database(server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a fresh copy of this scenario."""
    yield from copy_scenario(server, record_dashboard_scenario)
