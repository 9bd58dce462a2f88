"""Features that are timed in order, because each may need what an earlier one has left."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import cached_property

from benchmarks.features.installation import Installation
from benchmarks.features.model import Cost
from benchmarks.features.server import Server, run_server


def feature[Step: Callable[..., Cost]](name: str, *, is_published: bool = False) -> Callable[[Step], Step]:
    """Mark a method of a group as a feature. It checks its result, and returns the cost of the part that counts.

    ``--published`` runs only the features with ``is_published``. So a step that one of them needs has that mark too.
    """

    def mark(step: Step) -> Step:
        vars(step).update(feature_name=name, is_published=is_published)
        return step

    return mark


class Group:
    """Features that need only the first load, and each other. There is one instance for each installation.

    Attributes:
        processes: Stops the processes that the features have started, when the group is done.
    """

    def __init__(self, installation: Installation, processes: ExitStack) -> None:
        self.installation = installation
        self.sources = installation.sources
        self.processes = processes

    @classmethod
    def list_features(cls, *, only_published: bool) -> dict[str, Callable[[Group], Cost]]:
        """Return the features by name, in the order of their definition."""
        steps = [step for step in vars(cls).values() if hasattr(step, "feature_name")]
        if only_published:
            steps = [step for step in steps if step.is_published]
        return {step.feature_name: step for step in steps}

    @cached_property
    def server(self) -> Server:
        """The group's own server, which starts at its first use."""
        return self.processes.enter_context(run_server(self.installation))
