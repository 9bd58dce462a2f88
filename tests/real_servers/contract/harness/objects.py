"""Helpers that create the objects a case starts with."""

from tests.real_servers.contract.harness.session import Session, peer, values


def create_tag(t: Session, label: str = "tag") -> str:
    """Create a tag named after ``label``."""
    return t.write("ProbeTagUpsert", values(name=t.name(label))).id


def create_site(t: Session, label: str = "site") -> str:
    """Create a site. It needs an asset, because two null values would violate uniqueness."""
    return t.write("ProbeSiteUpsert", values(name=t.name(label), asset=t.name(label))).id


def create_device(t: Session, label: str = "device") -> str:
    """Create a device at a new site."""
    site = create_site(t, "site" if label == "device" else f"site of {label}")
    return t.write("ProbeDeviceUpsert", {**values(name=t.name(label)), "site": peer(site)}).id


def create_port(t: Session) -> tuple[str, str]:
    """Create port ``p1`` on a new device, and return both ids."""
    device = create_device(t)
    return t.write("ProbePortUpsert", {**values(name="p1"), "device": peer(device)}).id, device
