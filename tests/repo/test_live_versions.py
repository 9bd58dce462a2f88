"""The compose file and the documentation use the pinned server versions."""

import re
from typing import Any

import yaml

from scripts.paths import ROOT
from scripts.servers.infrahub.installation import POM, read_pins

COMPOSE: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text(encoding="utf-8"))
PROFILE = {name: service for name, service in COMPOSE["services"].items() if service.get("profiles") == ["infrahub"]}


def read_versions() -> tuple[str, str]:
    """Return the pinned Infrahub and Neo4j versions."""
    (infrahub,) = [pin.partition("==")[2] for pin in read_pins()["packages"] if pin.startswith("infrahub-server==")]
    neo4j = re.search(r"<neo4j.version>(.+)</neo4j.version>", POM.read_text(encoding="utf-8"))
    assert neo4j is not None
    return infrahub, neo4j[1]


def test_compose_profile_uses_pinned_versions() -> None:
    infrahub, neo4j = read_versions()
    images = {name: str(service["image"]) for name, service in PROFILE.items()}
    assert {name for name, image in images.items() if image.endswith(f"/infrahub:{infrahub}")} == {
        "infrahub",
        "infrahub-worker",
        "infrahub-workflows",
    }
    assert images["infrahub-database"] == f"neo4j:{neo4j}-community"


def test_g12_compose_has_no_passwords_and_binds_to_loopback() -> None:
    for service in COMPOSE["services"].values():
        assert all(str(port).startswith("127.0.0.1:") for port in service.get("ports", ()))
        for name, value in service.get("environment", {}).items():
            if re.search("PASS|TOKEN|SECRET|AUTH", name):
                assert re.fullmatch(r"(neo4j/)?\$\{[A-Z_]+:[-?].*\}", str(value)), name
                assert not re.search(r":-.+\}", str(value)), f"{name} has a default"


def test_documentation_states_pinned_versions() -> None:
    page = (ROOT / "docs/development/live-infrahub.md").read_text(encoding="utf-8")
    infrahub, neo4j = read_versions()
    assert f"Infrahub {infrahub} on Neo4j {neo4j}" in page
