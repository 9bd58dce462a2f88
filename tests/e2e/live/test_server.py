"""The live server runs the pinned Infrahub version."""

from __future__ import annotations

import tomllib

import httpx
import pytest

from scripts.servers.infrahub.installation import PINS
from tests.e2e.live.infrahub import LiveInfrahub

pytestmark = pytest.mark.live


def test_server_version_matches_pin(live_infrahub: LiveInfrahub) -> None:
    version = httpx.get(f"{live_infrahub.url}/api/info", trust_env=False).json()["version"]
    assert f"infrahub-server=={version}" in tomllib.loads(PINS.read_text(encoding="utf-8"))["packages"]
