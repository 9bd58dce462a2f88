"""Check that incremental plans from a real source equal full ones after random edits. The destination is a sandbox."""

import argparse
import asyncio
import random
import secrets
import tempfile
from pathlib import Path

import structlog

from tests.support.harness.pipeline import Pipeline
from tests.support.harness.source_edits import SCHEMA, SourceEdits
from tests.support.servers.live_source import SOURCES_HOME, SourceServer, run_source
from tests.support.servers.sandbox import RunningSandbox
from tests.support.servers.source_permissions import (
    PERMISSION_TYPE,
    check_constraints,
    create_viewer,
    list_inventory_types,
)


def main() -> None:
    """Check one installed source."""
    parser = argparse.ArgumentParser(prog="python -m tests.real_servers.live.sources.incremental", description=__doc__)
    parser.add_argument("source", choices=("netbox", "nautobot"))
    parser.add_argument("--home", type=Path, default=SOURCES_HOME, help="where the sources are installed")
    parser.add_argument("--seed", type=int, default=random.randrange(10_000), help="selects the edits")
    parser.add_argument("--keep", action="store_true", help="use a running source, and leave it running")
    options = parser.parse_args()
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    print(f"seed {options.seed}", flush=True)
    with (
        run_source(options.source, options.home, keep=options.keep, reuse=options.keep) as server,
        RunningSandbox(SCHEMA, token="sandbox-token") as sandbox,
        tempfile.TemporaryDirectory(prefix="apply-ledger-incremental-") as folder,
    ):
        asyncio.run(check(server, Pipeline(Path(folder), sandbox, "main"), random.Random(options.seed)))


async def check(server: SourceServer, pipeline: Pipeline, generator: random.Random) -> None:
    """Check random edits, and NetBox's constraints. Raise ``AssertionError`` if a plan is wrong."""
    source = SourceEdits(server, pipeline, generator, prefix=f"check_{secrets.token_hex(2)}_")
    if server.name != "netbox":
        await _check_edits(source, generator)
        return
    # This user can read the permissions, so a read counts the fewest endpoints.
    with create_viewer(server, [*list_inventory_types(server), PERMISSION_TYPE]) as viewer:
        source.settings["token"] = viewer.token
        await _check_edits(source, generator)
    await check_constraints(server, source, may_view_permissions=True)
    await check_constraints(server, source, may_view_permissions=False)


async def _check_edits(source: SourceEdits, generator: random.Random) -> None:
    """Make each edit once, and then several at a time."""
    await source.plan()
    edits = source.list_edits()
    generator.shuffle(edits)
    rounds = [[edit] for edit in edits] + [[source.add_custom_field], generator.choices(edits, k=8), []]
    for chosen in rounds:
        for edit in chosen:
            edit()
        run = await source.assert_plans_agree()
        print(f"{', '.join(edit.__name__ for edit in chosen) or 'no edit'}: {run.source_read_detail}", flush=True)
        assert run.source_read == ("full" if source.add_custom_field in chosen else "incremental")


if __name__ == "__main__":
    main()
