"""A restore test uses the token of the declared server, and refuses any other server (G12)."""

from __future__ import annotations

import pytest

from ledger.app.settings import DestinationSettings, Settings
from ledger.app.simulation import resolve_restore_target
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError

pytestmark = pytest.mark.rules("G12")

DESTINATIONS = (
    DestinationSettings(url="https://prod.example", token_env="PROD", aliases=("https://old.example",)),
    DestinationSettings(url="https://lab.example", token_env="LAB"),
    DestinationSettings(url="https://lab.example", branch="restore", token_env="RESTORE"),
)


@pytest.mark.parametrize(
    ("url", "branch", "server", "variable"),
    [
        ("https://LAB.example:443/", "new", "https://lab.example", "LAB"),
        ("https://lab.example", "restore", "https://lab.example", "RESTORE"),
        ("https://old.example", "new", "https://prod.example", "PROD"),
    ],
)
def test_g12_declared_server_supplies_url_and_token(url: str, branch: str, server: str, variable: str) -> None:
    target = resolve_restore_target(Settings(destination=DESTINATIONS), DestinationBinding(url=url, branch=branch))
    assert (target.url, target.branch, target.token_env) == (server, branch, variable)


@pytest.mark.parametrize(
    "url",
    ["http://lab.example", "https://lab.example:8443", "https://lab.example/x", "https://lab.example@evil.example"],
)
def test_g12_similar_address_is_refused(url: str) -> None:
    with pytest.raises(ConfigurationError, match="not a declared destination"):
        resolve_restore_target(Settings(destination=DESTINATIONS), DestinationBinding(url=url, branch="main"))
