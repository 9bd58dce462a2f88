"""Run many histories, and shrink those that fail.

    make fuzz N=1000 SEED=200
    make fuzz STEPS="delete 100 10; pass east; reject"

The first runs 1,000 histories, 15 for each seed from 200 on. The second repeats one, and shows what each step does.
"""

import argparse
import asyncio
import gc
import hashlib
import logging
import math
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cache
from itertools import product
from pathlib import Path
from unittest import mock

import structlog

from ledger.cli.main import GC_THRESHOLDS
from tests.simulations.fuzz.checks import Allowance, Checks, Failure
from tests.simulations.fuzz.installation import Installation, Rules, run_installation
from tests.simulations.fuzz.steps import (
    EXEMPT_CABLES,
    LIMIT_CHANGES,
    LIMIT_DELETES,
    LIMIT_SERIALS,
    LOW_MAX_DELETES,
    MAX_CHANGES,
    MAX_SERIALS,
    MORE_SITES,
    SITES_PER_SEED,
    Step,
    count_sites,
    format_steps,
    invent_steps,
    parse_steps,
    select_site,
)
from tests.simulations.fuzz.trial import Trial
from tests.support.guarded_fields import guard_every_field


@dataclass
class Result:
    """The first failure of each site, and how often each situation and each allowance has occurred."""

    failures: list[Failure] = field(default_factory=list)
    situations: Counter[str] = field(default_factory=Counter)
    allowances: Counter[Allowance] = field(default_factory=Counter)

    def add(self, other: Result) -> None:
        self.failures += other.failures
        self.situations += other.situations
        self.allowances += other.allowances


class Campaign(ExitStack):
    """Runs histories. As a context manager, it stops the installations that it has started for them."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._folder = folder
        self._installations: dict[int, Installation] = {}  # By their number of sites.

    async def run(self, steps: Sequence[Step], log: Callable[[str], None] = lambda _: None) -> Result:
        """Run steps from the first rows on. An exception in the product counts as a failure."""
        installation = await self._get_installation(count_sites(steps))
        rules = Rules(exempts_cables=EXEMPT_CABLES in steps)
        if LIMIT_DELETES in steps:
            rules = rules._replace(max_deletes=LOW_MAX_DELETES)
        if LIMIT_SERIALS in steps:
            rules = rules._replace(max_serials=MAX_SERIALS)
        if LIMIT_CHANGES in steps:
            rules = rules._replace(max_changes=MAX_CHANGES)
        checks = Checks(
            installation.first_rows,
            exempts_cables=rules.exempts_cables,
            max_deletes=rules.max_deletes,
            max_serials=rules.max_serials,
        )
        async with installation.open_copy(rules) as context:
            trial = Trial(installation, context, checks, log)
            try:
                with guard_every_field(trial.situations, always=rules.exempts_cables):
                    await trial.run(steps)
            except Exception as error:  # noqa: BLE001 - It is shrunk like any other failure.
                checks.fail(f"nothing raises {type(error).__name__}", traceback.format_exc(limit=-3))
        return Result(list(checks.failures.values()), trial.situations, checks.allowances)

    async def shrink(self, steps: Sequence[Step], failure: Failure) -> list[Step] | None:
        """Return the steps of one site that the failure needs, or None if no site fails in that way alone."""
        sites = range(count_sites(steps)) if failure.site is None else [failure.site]
        for site, padding in product(sites, ([], [MORE_SITES])):
            needed = [*padding, *select_site(steps, site)]
            if not await self._fails(needed, failure.check):
                continue
            for index in reversed(range(len(needed))):
                shorter = needed[:index] + needed[index + 1 :]
                if await self._fails(shorter, failure.check):
                    needed = shorter
            return needed
        return None

    async def _fails(self, steps: Sequence[Step], check: str) -> bool:
        result = await self.run(steps)
        return any(failure.check == check for failure in result.failures)

    async def _get_installation(self, sites: int) -> Installation:
        if sites not in self._installations:
            installation = self.enter_context(run_installation(self._folder / f"{sites}-sites", sites))
            await installation.load()
            self._installations[sites] = installation
        return self._installations[sites]


async def run_seeds(campaign: Campaign, seeds: range) -> Result:
    """Run the histories of each seed, and print their failures. Shrink the first failure of each check."""
    total = Result()
    shrunk_checks = set()
    for seed in seeds:
        steps, start = invent_steps(seed), time.process_time()
        result = await campaign.run(steps)
        total.add(result)
        print(f"Seed {seed}: {len(result.failures)} failures, {time.process_time() - start:.0f} s of CPU", flush=True)
        for failure in result.failures:
            print(f"  Site {failure.site} breaks '{failure.check}': {failure.detail}", flush=True)
            repeated = None if failure.site is None else select_site(steps, failure.site)
            if failure.check not in shrunk_checks:
                shrunk_checks.add(failure.check)
                repeated = await campaign.shrink(steps, failure)
            arguments = f'STEPS="{format_steps(repeated)}"' if repeated else f"N={SITES_PER_SEED} SEED={seed}"
            print(f"    make fuzz {arguments}", flush=True)
    print(f"{len(seeds) * SITES_PER_SEED} histories, {len(total.failures)} failures.")
    return total


async def repeat_steps(campaign: Campaign, steps: Sequence[Step]) -> Result:
    result = await campaign.run(steps, log=print)
    for failure in result.failures:
        print(f"This breaks '{failure.check}': {failure.detail}")
    return result


def print_counts(result: Result) -> None:
    print("Situations:")
    for situation, count in sorted(result.situations.items()):
        print(f"{count:7} {situation}")
    print("Exceptions that the checks allow:")
    for allowance in Allowance:
        print(f"{result.allowances[allowance]:7} {allowance.value}")


def main() -> int:
    parser = argparse.ArgumentParser(description="Check short random histories against the rows of the sources.")
    parser.add_argument("--count", type=int, default=150, help="the number of histories, rounded up to whole seeds")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--steps", help="repeat these steps instead")
    arguments = parser.parse_args()

    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    gc.set_threshold(*GC_THRESHOLDS)
    with (
        mock.patch.object(hashlib, "scrypt", cache(hashlib.scrypt)),  # Every pass repeats one slow hash.
        tempfile.TemporaryDirectory(prefix="apply-ledger-fuzz-") as folder,
        Campaign(Path(folder)) as campaign,
    ):
        if arguments.steps:
            result = asyncio.run(repeat_steps(campaign, parse_steps(arguments.steps)))
        else:
            seeds = range(arguments.seed, arguments.seed + math.ceil(arguments.count / SITES_PER_SEED))
            result = asyncio.run(run_seeds(campaign, seeds))
    print_counts(result)
    return 1 if result.failures else 0


if __name__ == "__main__":
    sys.exit(main())
