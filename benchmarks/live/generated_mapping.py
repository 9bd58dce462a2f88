"""The mapping that ``init`` writes for a NetBox, and the schema that a sandbox needs for it."""

import json
from collections.abc import Mapping
from pathlib import Path

from benchmarks.installation import THIS_EXECUTABLE, build_environment, run_command
from producers.config.generated import EXTENSION_FILE
from producers.config_loader import read_yaml_document
from producers.scaffold.schema import apply_extension
from tests.support.harness.real_writer import TOKEN
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox


def generate_mapping(folder: Path, source_variables: Mapping[str, str], executable: Path = THIS_EXECUTABLE) -> Path:
    """Run ``init`` in a folder, and return a file that has the schema library with the new extension.

    A sandbox cannot load an extension, so the syncs need another sandbox that starts with this file.
    """
    with RunningSandbox(load_library(), token=TOKEN) as library:
        environment = build_environment(folder, library.url) | dict(source_variables)
        run_command(["init", "--source", "netbox"], folder, environment, executable=executable)
    schema = apply_extension(load_library(), read_yaml_document(folder / EXTENSION_FILE))
    path = folder / "schema.json"
    path.write_text(json.dumps(schema))
    return path
