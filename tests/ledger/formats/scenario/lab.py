"""The schema of the scenario, and the sources that several of its steps use."""

from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import CONFIGURATION, CommandLine
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship

_ATTRIBUTES = [
    attribute("name", id="1", optional=False, unique=True),
    attribute("description", id="2"),
    attribute("owner", id="3"),
]
_PARENT = relationship("parent", "LabTag", "parent", max_count=1, direction="outbound")
_TAG = kind("Tag", _ATTRIBUTES, [_PARENT], hfid=["name__value"]) | {"id": "tag"}
_DEVICE_PORTS = relationship("ports", "LabPort", "ports", kind="Component", cardinality="many", on_delete="cascade")
_DEVICE = kind("Device", [*_ATTRIBUTES, attribute("serial")], [_DEVICE_PORTS], hfid=["name__value"])
_PORT_DEVICE = relationship("device", "LabDevice", "ports", kind="Parent", optional=False, min_count=1, max_count=1)
_PORT = kind("Port", [attribute("name", optional=False)], [_PORT_DEVICE], constraints=[["device", "name__value"]])
SCHEMA = {"main": "formats", "nodes": [_TAG, _DEVICE, _PORT], "generics": []}
DESTINATION = {"name": "infrahub"}
PORT_ENTRY = entry(
    "LabPort", "dcim.interfaces", ["device", "name"], mapped("name"), mapped("device", reference="LabDevice")
)
_PARENT_MAPPING = "      - {name: parent, mapping: parent, reference: LabTag}\n"
TAG_CONFIGURATION = CONFIGURATION.replace("BuiltinTag", "LabTag") + _PARENT_MAPPING + "track_renames: true\n"


def write_source(cli: CommandLine, names: str, description: str, **parents: str) -> None:
    """Give the source a tag for each letter. Only the first one has ``description``."""
    rows = [{"id": name, "name": name, "description": "plain", "parent": parents.get(name)} for name in names]
    rows[0]["description"] = description
    cli.source(*rows)
    (cli.folder / "config.yml").write_text(TAG_CONFIGURATION)


def write_tags(cli: CommandLine, source: str, descriptions: dict[str, str]) -> str:
    """Give a source of its own these tags, and return the name of its mapping file."""
    rows = [{"id": name, "name": name, "description": description} for name, description in descriptions.items()]
    mapping = [entry("LabTag", source, ["name"], mapped("name"), mapped("description"))]
    write_config(cli.folder, {source: rows}, mapping, name=source, destination=DESTINATION)
    return f"{source}.yml"


def sync_switches(cli: CommandLine, source: str, code: int, *, devices: str, ports: str) -> None:
    """Sync and prune a source. The letter "a" stands for the device ``SOURCE-a``, or for its port ``uplink``."""
    tables: dict[str, list[dict[str, object]]] = {
        "devices": [{"id": name, "name": f"{source}-{name}"} for name in devices],
        "dcim.interfaces": [{"id": name, "name": "uplink", "device": {"id": name}} for name in ports],
    }
    mapping = [entry("LabDevice", "devices", ["name"], mapped("name")), PORT_ENTRY]
    write_config(cli.folder, tables, mapping, name=source, destination=DESTINATION)
    cli.expect(code, "sync", "--config-file", f"{source}.yml", "--prune", "--yes")


def find_node_id(cli: CommandLine, name: str) -> str:
    nodes = cli.sandbox.store.default_branch.nodes
    return next(node.id for node in nodes.values() if node.values["name"] == name)


def find_waiting_run(cli: CommandLine) -> str:
    return next(str(run["run_id"]) for run in cli.read(ExitCode.DONE, "runs") if run["state"] == "waiting")


def reopen(cli: CommandLine, run_id: str, *options: str) -> None:
    """End a rejection with the command of the installed release. Up to 1.0.0rc5, that is ``approve``."""
    has_reopen = cli.run("reopen", "--help").returncode == ExitCode.DONE
    cli.expect(ExitCode.DONE, "reopen" if has_reopen else "approve", run_id, *options, "--yes")
