"""Rounds in which the versions and sizes take turns at each feature."""

import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from benchmarks.features.decisions import Deletes, Freezes, Reverts
from benchmarks.features.group import Group
from benchmarks.features.installation import open_installation
from benchmarks.features.model import Cost, MissingFeatureError
from benchmarks.features.reports import Audit, Reports, Setup
from benchmarks.features.syncs import FurtherSources, Load, Passes, Python, Schedules, SmallSource
from benchmarks.features.tables import Tables
from benchmarks.features.web import Api, Pages
from benchmarks.network.inventory import Shape

GROUPS: Mapping[str, type[Group]] = {
    "load": Load,
    "setup": Setup,
    "schedules": Schedules,
    "passes": Passes,
    "reverts": Reverts,
    "deletes": Deletes,
    "freezes": Freezes,
    "small-source": SmallSource,
    "sources": FurtherSources,
    "python": Python,
    "reports": Reports,
    "api": Api,
    "pages": Pages,
    "sql": Tables,
    "audit": Audit,
}
"""The groups that read come last, so that their ledger has deletes and keeps."""


@dataclass(frozen=True)
class Variant:
    """A version at a size."""

    executable: Path
    shape: Shape
    is_baseline: bool


@dataclass(frozen=True)
class Sample:
    """One variant's turn at a feature. Without a cost or a failure, the baseline lacks the feature."""

    group: str
    feature: str
    objects: int
    is_baseline: bool
    cost: Cost | None = None
    failure: str | None = None


def run_round(
    variants: Sequence[Variant], only: Collection[str], bytecode_cache: Path, *, only_published: bool
) -> list[Sample]:
    """Give each variant a new installation, and time the first load and the groups in ``only``.

    All variants finish a feature before the next one starts, so a ratio compares adjacent measurements.
    """
    samples = []
    with ExitStack() as stack:
        installations = {}
        for variant in variants:
            opened = open_installation(variant.executable, variant.shape, bytecode_cache)
            installations[variant] = stack.enter_context(opened)

        for group_name, group_class in GROUPS.items():
            if group_class is not Load and group_name not in only:
                continue
            with ExitStack() as processes:
                groups = {variant: group_class(installations[variant], processes) for variant in variants}
                for name, step in group_class.list_features(only_published=only_published).items():
                    for variant, group in groups.items():
                        sample = Sample(group_name, name, group.sources.first_count, variant.is_baseline)
                        samples.append(_take_turn(sample, step, group))
    return samples


def _take_turn(sample: Sample, step: Callable[[Group], Cost], group: Group) -> Sample:
    version = "the baseline" if sample.is_baseline else "this version"
    label = f"{sample.group} / {sample.feature}, {sample.objects:,} objects, {version}"
    try:
        cost = step(group)
    except Exception as error:  # noqa: BLE001 - one failure must not lose the hour of measurements around it
        if sample.is_baseline and isinstance(error, MissingFeatureError):
            print(f"{label}: lacks it. {error}", file=sys.stderr)
            return sample
        failure = f"{type(error).__name__}: {error}"
        print(f"{label}: FAILED with {failure}", file=sys.stderr)
        return replace(sample, failure=failure)
    print(f"{label}: {cost.describe()}", file=sys.stderr)
    return replace(sample, cost=cost)
