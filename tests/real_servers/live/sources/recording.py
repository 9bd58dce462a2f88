"""Recording of a server's inventory, for the tests of ``init`` that need no server."""

import json
import lzma
from pathlib import Path

from producers.scaffold.catalog import load_catalog
from producers.sources.context import SourceContext
from producers.sources.rest import NautobotSource, NetBoxSource
from tests.support.servers.live_source import SourceServer
from tests.support.servers.rest_source import RECORDINGS

_DEFINITIONS = (
    "dcim.location-types",
    "extras.custom-field-choice-sets",
    "extras.custom-field-choices",
    "extras.custom-fields",
    "extras.roles",
    "extras.statuses",
)


def record_inventory(server: SourceServer) -> None:
    """Replace the recording that ``load_inventory`` reads."""
    factory = NetBoxSource if server.name == "netbox" else NautobotSource
    source = factory(settings={}, base_directory=Path(), context=SourceContext(server.variables), overridden=())
    catalog = load_catalog(server.name)
    endpoints = [name for name in sorted(source.list_endpoints()) if catalog.is_inventory(name) or name in _DEFINITIONS]
    text = json.dumps({endpoint: list(source.rows(endpoint)) for endpoint in endpoints})
    source.close()
    content = text.replace(server.url, f"https://{server.name}.example.com").encode()
    (RECORDINGS / f"{server.name}.json.xz").write_bytes(lzma.compress(content))
