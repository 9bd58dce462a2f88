"""Fixtures for the resource tests: a ledger, a sandbox branch and the command line."""

from __future__ import annotations

from tests.e2e.cli.conftest import service
from tests.resilience.field_failures.conftest import branch, real, sandbox

__all__ = ["branch", "real", "sandbox", "service"]
