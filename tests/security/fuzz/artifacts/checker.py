"""Calls into admission and review for the fuzzer. An unexpected exception propagates and counts as a violation."""

from __future__ import annotations

import asyncio
import hashlib
import io
import unicodedata
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console

from consumers.writer.admission.admit import Admission, read_committed_plan
from consumers.writer.errors import RunRefusedError, get_refusal_exit_code
from consumers.writer.history import RunHistory
from ledger.cli.output import format_json, print_error
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import PlanCommit, Policy, commit_id
from ledger.infrahub.destination import OpenDestination
from ledger.plan.saved import read_saved_plan
from ledger.review.document import build_review_document
from ledger.review.render import render_review
from tests.security.fuzz.artifacts.files import Artifact
from tests.security.fuzz.artifacts.plans import CONFIG_VERSION, RUN_ID
from tests.security.fuzz.artifacts.schema import hostile_schema
from tests.support.fakes.memory_ledger import MemoryLedger
from tests.support.fakes.scripted_destination import ScriptedDestination
from tests.support.plans.lines import classify

SYNC = "sync"
BINDING = DestinationBinding(url="http://infrahub.example:8000", branch="main")
MAX_FIELD_LENGTH = 8_000
"""The maximum length of one field of a finding."""
CANARY = "canary-5e0c81d7-secret"
"""A planted secret that must never appear in output."""
_UNPRINTABLE = frozenset({"Cc", "Cf", "Cs", "Co", "Cn", "Zl", "Zp"})


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of admission. ``refusal`` is the error's class name, or empty if the plan was admitted."""

    refusal: str
    findings: tuple[Finding, ...]
    exit_code: ExitCode = ExitCode.DONE

    @property
    def admitted(self) -> bool:
        """Whether the writer would begin to write."""
        return not self.refusal

    @property
    def names(self) -> frozenset[str]:
        """The classified findings."""
        return frozenset(map(classify, self.findings))


@dataclass(frozen=True, slots=True)
class Review:
    """The findings and rendered output of a review."""

    refusal: str
    findings: tuple[Finding, ...]
    texts: tuple[str, ...]


class Checker:
    """A fake destination and ledger against which artifacts are admitted."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.run_dir = root / SYNC / RUN_ID
        self.destination = ScriptedDestination(schema=hostile_schema())
        self.ledger = MemoryLedger()
        self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(_Inline())

    def close(self) -> None:
        """End the loop."""
        self._loop.close()

    def commit(self, artifact: Artifact | None = None, **changes: Any) -> PlanCommit:
        """Return a commit that matches the artifact as closely as a valid commit can."""
        document = {} if artifact is None else artifact.document
        raw = b"" if artifact is None else (artifact.manifest or b"") + (artifact.operations or b"")
        checksum = document.get("plan_checksum")
        fields: dict[str, Any] = {
            "run_id": RUN_ID,
            "binding": BINDING,
            "plan_checksum": checksum if _is_digest(checksum) else "0" * 64,
            "artifact_digest": _sha256(raw),
            "format_version": document.get("format_version"),
            "operations_count": document.get("operations_count"),
            "config_version": CONFIG_VERSION,
            "source": document.get("source"),
        }
        defaults = {"format_version": 3, "operations_count": 0, "source": "from-netbox"}
        for name, value in defaults.items():
            kept = fields[name]
            fields[name] = kept if type(kept) is type(value) and _fits(name, kept) else value
        fields |= changes
        return PlanCommit(
            commit_id=commit_id(RUN_ID, fields["plan_checksum"]),
            artifact=f"{SYNC}/{RUN_ID}",
            ledger_position=0,
            actor="ada",
            committed_at="2026-11-29T18:05:00.000000+00:00",
            **fields,
        )

    def admit(self, commit: PlanCommit) -> Verdict:
        """Run the writer's admission checks."""
        try:
            raw = read_committed_plan(self.root, commit)
            gate = Admission(self.ledger, 1, BINDING, commit, Policy(), RunHistory(RUN_ID))
            opened = OpenDestination(writes=self.destination, schema=self.destination.schema, request_timeout=0.0)
            self._loop.run_until_complete(gate.admit(raw, opened))
        except RunRefusedError as refusal:
            return Verdict(type(refusal).__name__, refusal.findings, get_refusal_exit_code(refusal.findings))
        except ApplyLedgerError as refusal:
            return Verdict(type(refusal).__name__, refusal.findings, refusal.exit_code)
        return Verdict("", ())

    def wrote_anything(self) -> bool:
        """Return whether any request was sent or any event recorded."""
        return bool(self.destination.received or self.destination.opened or self.ledger.log or self.ledger.plans)


class _Inline(ThreadPoolExecutor):
    """An executor that runs calls in the current thread, for speed."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except BaseException as exc:  # noqa: BLE001 - passed to the future
            future.set_exception(exc)
        return future


def review(run_dir: Path, *, rendered: bool = True) -> Review:
    """Load a plan for review and optionally render it in all forms."""
    try:
        saved = read_saved_plan(run_dir)
    except ApplyLedgerError as refusal:
        return Review(type(refusal).__name__, refusal.findings, (render_error(refusal),) if rendered else ())
    if not rendered:
        return Review("", saved.problems, ())
    texts = []
    for detail in (False, True):
        console = Console(file=io.StringIO(), width=120, highlight=False, markup=False)
        render_review(saved, console, detail=detail)
        texts.append(console.file.getvalue())  # type: ignore[attr-defined]  # it is the StringIO from above
    return Review("", saved.problems, (*texts, format_json(build_review_document(saved))))


def render_error(refusal: ApplyLedgerError) -> str:
    """Render an error as the CLI does."""
    console = Console(file=io.StringIO(), width=120, highlight=False, markup=False)
    print_error(refusal, console=console)
    return console.file.getvalue()  # type: ignore[attr-defined,no-any-return]  # it is the StringIO from above


def check_findings(findings: tuple[Finding, ...]) -> Iterator[str]:
    """Yield a violation for each field that is empty, too long or unsafe to print."""
    if not findings:
        yield "a refusal without a finding"
    for finding in findings:
        for part in ("name", "checked", "expected", "found", "next_action"):
            text = getattr(finding, part)
            if not text.strip():
                yield f"{finding.code}: {part} is empty"
            if len(text) > MAX_FIELD_LENGTH:
                yield f"{finding.code}: {part} has {len(text):,} characters"
            yield from (f"{finding.code}: {part}: {fault}" for fault in check_text(text, breaks=""))


def check_text(text: str, *, breaks: str = "\n") -> Iterator[str]:
    """Yield a violation if the text has unprintable characters or the planted secret."""
    if not (text.isascii() and text.isprintable()):
        unprintable = {char for char in set(text) - set(breaks) if unicodedata.category(char) in _UNPRINTABLE}
        if unprintable:
            yield f"unprintable {', '.join(sorted(ascii(char) for char in unprintable))}"
    if CANARY in text:
        yield "a planted secret"


def _is_digest(value: Any) -> bool:
    return isinstance(value, str) and len(value) == 64 and set(value) <= set("0123456789abcdef")


def _fits(name: str, value: Any) -> bool:
    if name == "source":
        return value.isascii() and value.replace("-", "").isalnum() and not value.startswith("-") and len(value) < 100
    return bool(0 <= value < 2**62)


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
