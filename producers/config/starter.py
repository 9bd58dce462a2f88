"""The starting configuration that ``apply-ledger init`` writes."""

from __future__ import annotations

from pathlib import Path
from typing import Literal

from ledger.core.errors import ConfigurationError

StarterSource = Literal["netbox", "nautobot"]

_TEMPLATE = """\
# A sync in the format of infrahub-sync. As written, it copies tags, which every Infrahub can store.
# Check it with `apply-ledger doctor --config-file FILE`, and run it with `apply-ledger sync --config-file FILE`.

# The ledger records every change under this name.
name: from-{source}

source:
  name: {source}
  settings:
    # {prefix}_ADDRESS overrides the URL. Set {prefix}_TOKEN to a token that can read.
    url: https://{source}.example.com

destination:
  name: infrahub
  settings:
    # INFRAHUB_ADDRESS overrides the URL. Set INFRAHUB_API_TOKEN to a token that can write.
    url: http://localhost:8000
    # branch: main

# Objects that only Infrahub has are recorded as deletes, and kept by default. To ignore those this source never had:
# ignore_unclaimed: true

schema_mapping:
  - name: BuiltinTag      # The kind in Infrahub.
    mapping: extras.tags  # The endpoint of the source: /api/extras/tags/.
    identifiers: [name]   # The fields that match a row to an object.
    fields:
      - name: name        # The field in Infrahub.
        mapping: name     # The field in the row. Use dots for nested values.
      - name: description
        mapping: description

  # Add an entry for each kind in your schema, in any order. For example:
  # - name: OrganizationTenant
  #   mapping: tenancy.tenants
  #   identifiers: [name]
  #   filters:
  #     - field: name
  #       operation: "!="
  #       value: Lab
  #   fields:
  #     - name: name
  #       mapping: name
  #     - name: tags
  #       mapping: tags
  #       reference: BuiltinTag  # A relationship names the kind of its peers.
"""


def write_starter(path: Path, source: StarterSource) -> None:
    """Create a configuration file and its folder.

    Raises:
        ConfigurationError: The file exists or cannot be written.
    """
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("x", encoding="utf-8") as file:
            file.write(_TEMPLATE.format(source=source, prefix=source.upper()))
    except OSError as exc:
        problem = f"{exc.filename} already exists" if isinstance(exc, FileExistsError) else f"{path}: {exc.strerror}"
        raise ConfigurationError(
            f"Cannot create the configuration file: {problem}.",
            next_action="choose another path with --config-file",
        ) from exc
