"""Health checks of the server's API, version, clock and branch."""

from __future__ import annotations

import re
import time
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

from ledger.core.diagnostics import Diagnosis, check_clock, failure, good, skipped, warning
from ledger.infrahub.gateway import InfrahubGateway
from ledger.infrahub.responses import FailedExchange

TESTED_VERSION = "1.11.9"
"""The Infrahub version that the contract tests were recorded against."""

_TESTED_SERIES = (1, 11)
_OLDEST_SERIES = (1, 1)
_VERSION = re.compile(r"(\d+)\.(\d+)(?:\.(\d+))?")

_BRANCH_QUERY = "query Branches($name: String!) { Branch(name: $name) { name status is_default } }"
_READ_ONLY_STATUSES = {
    "MERGED": ("the branch is merged and read-only", "create a new branch and make a plan for it"),
    "DELETING": ("the branch is being deleted", "create a new branch and make a plan for it"),
    "MERGING": ("the branch is read-only while it is being merged", "wait for the merge to finish"),
    "MERGE_FAILED": ("a merge of the branch failed partway", "ask an administrator to recover the merge"),
    "NEED_REBASE": ("the branch needs a rebase", "rebase the branch, then make a fresh plan"),
    "NEED_UPGRADE_REBASE": ("the branch needs a rebase after an upgrade", "rebase the branch, then make a fresh plan"),
}


class ServerChecks:
    """Checks the server and the branch."""

    def __init__(self, gateway: InfrahubGateway) -> None:
        self._gateway = gateway
        self._info: dict[str, Any] = {}
        self._clock_sample: tuple[datetime | None, datetime | None, datetime | None] = (None, None, None)
        self.is_default_branch: bool | None = None

    async def check_http(self) -> Diagnosis:
        """Check that the address belongs to an Infrahub server."""
        before, started = datetime.now(UTC), time.monotonic()
        try:
            response = await self._gateway.get("/api/info")
        except FailedExchange as exc:
            if exc.exchange.status == 401:
                # The token check reports this.
                self._clock_sample = (_parse_date(exc.exchange.headers.get("date")), before, datetime.now(UTC))
                return good("Infrahub responded, but requires a valid token")
            raise self._gateway.build_read_error(exc.exchange, "the /api/info endpoint") from None
        elapsed_ms = (time.monotonic() - started) * 1000
        self._clock_sample = (_parse_date(response.headers.get("date")), before, datetime.now(UTC))
        info = response.json()
        version, deployment = info.get("version"), info.get("deployment_id")
        if not isinstance(version, str) or not isinstance(deployment, str):
            return failure(
                "the response has no version or deployment id", "check that the address is an Infrahub server"
            )
        self._info = {"version": self._gateway.redact(version), "deployment_id": self._gateway.redact(deployment)}
        summary = f"Infrahub responded in {elapsed_ms:.0f} ms, deployment {self._info['deployment_id']}"
        return good(summary, milliseconds=round(elapsed_ms, 1), deployment_id=self._info["deployment_id"])

    async def check_version(self) -> Diagnosis:
        """Check that the server's version is supported."""
        text = self._info.get("version")
        if text is None:
            return skipped("the version is not available with this token")
        match = _VERSION.match(text)
        series = (int(match[1]), int(match[2])) if match is not None else None
        if series == _TESTED_SERIES:
            return good(f"{text} is supported (tested with {TESTED_VERSION})", version=text)
        if series is None or series[0] != 1 or series < _OLDEST_SERIES:
            # Infrahub 1.0 creates an object when an upsert has an unknown id.
            return failure(
                f"{text} is not supported", f"use Infrahub 1.11 (tested with {TESTED_VERSION})", version=text
            )
        advice = f"try your plans on a branch first, or use Infrahub 1.11 (tested with {TESTED_VERSION})"
        return warning(f"{text} has not been tested", advice, version=text)

    async def check_clock(self) -> Diagnosis:
        """Compare the Date header of a response with the local clock."""
        server_time, before, after = self._clock_sample
        if server_time is None or before is None or after is None:
            return skipped("the server sent no Date header")
        return check_clock(server_time, before, after, label="the server's clock", resolution=1.0)

    async def check_branch(self) -> Diagnosis:
        """Check that the branch exists and is writable."""
        name = self._gateway.settings.branch
        try:
            data = await self._gateway.read(_BRANCH_QUERY, {"name": name})
        except FailedExchange as exc:
            if exc.exchange.status == 404:
                return failure(f"there is no branch {name!r}", "create it, or choose another branch", branch=name)
            raise self._gateway.build_read_error(exc.exchange, "the branch status") from None
        rows = data.get("Branch")
        row = rows[0] if isinstance(rows, list) and len(rows) == 1 and isinstance(rows[0], dict) else {}
        if row.get("name") != name:
            return failure(f"there is no branch {name!r}", "create it, or choose another branch", branch=name)
        return self._report_branch(name, str(row.get("status")), bool(row.get("is_default")))

    def _report_branch(self, name: str, status: str, is_default: bool) -> Diagnosis:
        self.is_default_branch = is_default
        facts = {"branch": name, "status": self._gateway.redact(status), "is_default": is_default}
        if status in _READ_ONLY_STATUSES:
            problem, advice = _READ_ONLY_STATUSES[status]
            return failure(f"{name}: {problem}", advice, **facts)
        if status != "OPEN":
            return warning(f"{name} has the unknown status {facts['status']}", "check the branch in Infrahub", **facts)
        state = "the default branch" if is_default else "open"
        return good(f"{name} is {state}", **facts)


def _parse_date(text: str | None) -> datetime | None:
    """Parse a Date header. Return None if it is missing or invalid."""
    try:
        parsed = None if text is None else parsedate_to_datetime(text)
    except (TypeError, ValueError):
        return None
    return None if parsed is None or parsed.tzinfo is None else parsed.astimezone(UTC)
