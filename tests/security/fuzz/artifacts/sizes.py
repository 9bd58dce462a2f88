"""Run the large corpus cases under a memory limit, printing one JSON line per case.

Usage: ``python -m tests.security.fuzz.artifacts.sizes FOLDER BYTES``. An unlimited subprocess builds the cases.
"""

from __future__ import annotations

import json
import multiprocessing
import resource
import shutil
import sys
from pathlib import Path

from ledger.events.commit import PlanCommit
from tests.security.fuzz.artifacts.cases import check_artifact
from tests.security.fuzz.artifacts.checker import Checker
from tests.security.fuzz.artifacts.corpus.catalog import get_base_plan
from tests.security.fuzz.artifacts.corpus.files import SIZES
from tests.security.fuzz.artifacts.files import Artifact

_NONE = Artifact(None, None, None, {})


def _make(root: Path, number: int) -> PlanCommit:
    """Write a damaged plan and return its commit."""
    checker, case = Checker(root), SIZES[number]
    get_base_plan(case).write(checker.run_dir)
    case.damage(checker.run_dir)
    return checker.commit(Artifact.load(checker.run_dir))


def main(folder: Path, extra_bytes: int) -> None:
    """Check every large case with at most ``extra_bytes`` of additional address space."""
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        commits = [pool.apply(_make, (folder / str(number), number)) for number in range(len(SIZES))]
    pages = int(Path("/proc/self/statm").read_text(encoding="ascii").split()[0])
    limit = pages * resource.getpagesize() + extra_bytes
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
    for number, case in enumerate(SIZES):
        checker = Checker(folder / str(number))
        # The oracle rejects an empty artifact, so any admission is a violation.
        result = check_artifact(checker, _NONE, commits[number], reviewed=True, rendered=True)
        checker.close()
        shutil.rmtree(checker.root)
        report = {
            "name": case.name,
            "refusal": result.verdict.refusal,
            "findings": sorted(result.verdict.names),
            "violations": list(result.violations),
        }
        print(json.dumps(report), flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
