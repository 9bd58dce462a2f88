"""Builders of rows as NetBox returns them."""

from typing import Any

Row = dict[str, Any]


def row(endpoint: str, number: int, name: str | None, **columns: Any) -> Row:
    """Return a row of NetBox, which also serves as a link to itself."""
    url = f"https://netbox.example.com/api/{endpoint.replace('.', '/')}/{number}/"
    return {"id": number, "url": url, "display": name, "name": name, "slug": (name or "").lower(), **columns}


def choice(value: str) -> Row:
    return {"value": value, "label": value.title()}


AMS = row("dcim.sites", 1, "AMS")
SW1, SW2 = (row("dcim.devices", number, f"sw{number}", site=AMS) for number in (1, 2))


def port(number: int, name: str, device: Row = SW1, port_type: str = "1000base-t", **columns: Any) -> Row:
    return row("dcim.interfaces", number, name, device=device, type=choice(port_type), enabled=True, **columns)
