"""The server, input sizes and executables of a comparison."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from benchmarks.live.sizes import Sizes
from scripts.paths import ROOT
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub
from tests.support.servers.live_source import SOURCES_HOME

SYNC = ROOT / ".state/infrahub-sync/bin/infrahub-sync"
"""Installed by ``scripts/live.sh bench``."""
OURS = Path(sys.executable).with_name("apply-ledger")


@dataclass(frozen=True, slots=True)
class LiveConfig:
    """An Infrahub server and the paths of ``infrahub-sync`` (``sync``) and ``apply-ledger`` (``ours``)."""

    infrahub: LiveInfrahub
    sizes: Sizes
    sync: Path
    ours: Path = OURS
    sources_home: Path = SOURCES_HOME
    reuse: bool = False
    """Whether the steady-state case keeps NetBox and its branch for the next run."""

    @contextmanager
    def branch(self) -> Iterator[LiveBranch]:
        """Create a temporary branch for one measurement."""
        branch = self.infrahub.new_branch("bench")
        try:
            yield branch
        finally:
            branch.discard()
