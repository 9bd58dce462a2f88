"""Collection and checking of an episode's results."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from scripts.servers.sandbox.model.branch import BranchStore
from tests.resilience.faults.campaign.runs import SavedRun
from tests.resilience.faults.campaign.script import Script, describe
from tests.resilience.faults.campaign.trail import read_trail
from tests.resilience.faults.campaign.writers import Writer
from tests.resilience.faults.checker import starved, strays, violations
from tests.resilience.faults.facts import Facts, Node, fetch_rows, get_cascade, parse_request
from tests.support.servers.sandbox import RunningSandbox

_WRITER_FAILED = "writer failed"
Seen = Mapping[str, Sequence[tuple[int, str]]]


class Findings:
    """Collects violations and statistics for each branch."""

    def __init__(self, script: Script, sandbox: RunningSandbox, folder: Path) -> None:
        self._script = script
        self._sandbox = sandbox
        self._folder = folder
        self._kept: dict[str, Any] = {}
        self.violations: list[str] = []
        self.counts: Counter[str] = Counter()

    async def check_branch(
        self,
        branch: str,
        *,
        dsn: str,
        runs: Sequence[SavedRun],
        before: Mapping[str, Node],
        writers: Sequence[Writer],
        seen: Seen,
        stops: Sequence[float],
    ) -> None:
        """Read everything about one binding and run the checker over it."""
        rows = await fetch_rows(dsn, self._sandbox.url, branch)
        entries = [entry for entry in self._sandbox.journal.as_json() if entry["branch"] == branch]
        self._kept[branch] = {"rows": rows, "journal": entries}
        try:
            requests = [parse_request(entry) for entry in entries]
        except ValueError as unnamed:
            self.violations.append(f"{branch}: G4: {unnamed}")
            return
        trails = [read_trail(path) for path in self._folder.glob("*.trail")]
        steps = [step for trail in trails for step in trail if step["branch"] == branch]
        facts = Facts(
            binding=rows["binding"],
            events=rows["event"],
            inbox=rows["inbox"],
            artifacts=rows["artifact"],
            lines=rows["line"],
            runs={run.files.run_id: run.files for run in runs if run.branch == branch},
            requests=requests,
            before=before,
            after=read_nodes(self._sandbox.store.branches[branch]),
            seen=[*((s["position"], s["hash"]) for s in steps if s["step"] == "acknowledged"), *seen[branch]],
            freezes=[freeze for writer in writers for freeze in writer.freezes],
            stops=stops,
            receipts=[s for s in steps if s["step"] == "receipt" and s["what"] == "commit"],
            request_limit=self._script.times["request_timeout"] + self._script.times["margin"],
        )
        self.violations += [f"{branch}: {violation}" for violation in violations(facts)]
        self.counts += tally(facts)

    def check_logs(self) -> None:
        """Report any internal error in the logs of the writers and the operator."""
        for path in sorted(self._folder.glob("*.log")):
            text = path.read_text(encoding="utf-8", errors="replace")
            if _WRITER_FAILED in text or "Traceback" in text:
                self.violations.append(f"{path.name}: internal error, see the log")
        for step in read_trail(self._folder / "operator.trail"):
            if step["step"] == "wrong":
                self.violations.append(f"operator: {step['error']}")

    def keep(self) -> None:
        """Save the script, rows and journal for investigation."""
        document = {"script": describe(self._script), "violations": self.violations, "branches": self._kept}
        (self._folder / "episode.json").write_text(json.dumps(document, indent=1, default=str), encoding="utf-8")


def read_nodes(branch: BranchStore) -> dict[str, Node]:
    """Return the objects of a branch in the checker's format."""
    return {
        node.id: Node(
            kind=node.kind.name,
            values={name: node.read(name) for name in node.kind.attributes},
            peers={end.name: tuple(node.peer_ids(end.slot)) for end in node.kind.ends.values()},
        )
        for node in branch.nodes.values()
    }


def tally(facts: Facts) -> Counter[str]:
    """Count what happened on one binding."""
    counts: Counter[str] = Counter()
    for event in facts.events:
        counts["events"] += 1
        counts["writers that claimed"] += event["kind"] == "writer.opened"
        if event["kind"] == "operation.unknown":
            error = facts.body(event)["error"]
            counts[f"unknown: {error}"] += 1
            counts["take-overs of an operation in flight"] += error == "WriterDiedError"
        elif event["kind"].startswith(("operation.", "run.")) or event["kind"] == "plan.refused":
            counts[event["kind"]] += 1
    for event in facts.outcomes():
        if cascade := get_cascade(facts.operation((event["run_id"], event["ordinal"]))):
            counts[f"deletes {event['kind'].removeprefix('operation.')}"] += 1
            counts["objects deleted"] += len(cascade) if event["kind"] == "operation.applied" else 0
    counts["runs"] += len(facts.runs)
    counts["requests"] += len(facts.requests)
    counts["requests of a starved machine"] += len(starved(facts))
    counts["stray requests of frozen writers"] += len(strays(facts)) - len(starved(facts))
    return counts
