"""Plan a sync, apply it and read the result: ``python examples/python_api.py config.yml``."""

import asyncio
import sys

from ledger import Application


async def sync(config_file: str) -> int:
    """Apply the changes of one sync, with the same settings as the command line."""
    async with Application.open() as app:
        plan = await app.plan(config_file)
        print(f"{plan.run}: {plan.counts['create']} to create, {plan.counts['update']} to update")
        if not plan.has_changes:
            return 0
        run = await app.apply(plan.run, expected_checksum=plan.plan_checksum, reason="Nightly sync")
        print(f"{run.state}: {run.applied} of {run.planned} operations written to {run.destination}")
        return run.exit_code


if __name__ == "__main__":
    sys.exit(asyncio.run(sync(sys.argv[1])))
