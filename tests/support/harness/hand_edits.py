"""Edits by hand of every sort, and the comparison of incremental and full plans. Runs on sandbox and real server."""

import random
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any
from unittest import mock

from pydantic import SecretStr

from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.revisions import Revision, Watch
from ledger.infrahub.server import SchemaCache
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.read import read_raw_artifact
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from tests.support.plans.planning import build_request, entry, mapped, operations, write_config
from tests.support.servers.live_infrahub import LiveBranch

SITE, GROUP, TAG, MAKER = "LocationSite", "LocationSiteGroup", "BuiltinTag", "OrganizationManufacturer"
Edit = Callable[[], object]

_MAPPING = [
    entry(TAG, TAG, ["name"], mapped("name")),
    entry(SITE, SITE, ["name"], mapped("name"), mapped("facility"), mapped("tags", reference=TAG)),
    entry(GROUP, GROUP, ["name"], mapped("name"), mapped("sites", reference=SITE)),
    entry(MAKER, MAKER, ["name"], mapped("name"), mapped("device_types", reference="DcimDeviceType")),
]


class HandEdits:
    """Edits a branch. The source has a row with other values for each object, so plans show all that was observed."""

    def __init__(self, branch: LiveBranch, folder: Path, *, is_sandbox: bool = False) -> None:
        self.branch = branch
        self._is_sandbox = is_sandbox
        self.kinds: dict[str, str] = {}
        self.listed_kinds: set[str] = set()  # Those whose update times the last incremental plan has listed.
        self._folder = folder
        self._rows: dict[str, list[dict[str, Any]]] = {item["name"]: [] for item in _MAPPING}
        self._number = 0

    def create(self, kind: str, **data: Any) -> str:
        self._number += 1
        name, key = f"edited-{self._number}", "profile_name" if kind.startswith("Profile") else "name"
        node_id: str = self._mutate(kind, "Create", {key: {"value": name}, **data}, "object { id }")["object"]["id"]
        self.kinds[node_id] = kind
        if kind in self._rows:
            self._rows[kind].append({"name": name, "facility": "mapped", "tags": [], "sites": [], "device_types": []})
        return node_id

    def update(self, node_id: str, **data: Any) -> None:
        self._mutate(self.kinds[node_id], "Update", {"id": node_id, **data})

    def delete(self, node_id: str) -> None:
        self.branch.query(f'mutation {{ {self.kinds.pop(node_id)}Delete(data: {{id: "{node_id}"}}) {{ ok }} }}')

    def relate(self, verb: str, node_id: str, name: str, peer: str) -> None:
        """Add a first peer or remove the only one. The sandbox lacks Infrahub's mutations for that."""
        if self._is_sandbox:
            self.update(node_id, **{name: [{"id": peer}] if verb == "Add" else []})
            return
        data = f'{{id: "{node_id}", name: "{name}", nodes: [{{id: "{peer}"}}]}}'
        self.branch.query(f"mutation {{ Relationship{verb}(data: {data}) {{ ok }} }}")

    def _mutate(self, kind: str, verb: str, data: dict[str, Any], selection: str = "ok") -> Any:
        query = f"mutation($data: {kind}{verb}Input!) {{ result: {kind}{verb}(data: $data) {{ {selection} }} }}"
        return self.branch.query(query, {"data": data})["result"]

    def prepare_edits(self, *, all_effective: bool = False) -> list[Edit]:
        """Return edits that share no object, so that none can reveal another. By default, one changes nothing."""
        spare_tag = self.create(TAG)
        tags, groups = ([self.create(kind) for _ in range(4)] for kind in (TAG, GROUP))
        tagged = [self.create(SITE, tags=[{"id": tag}]) for tag in tags[:3]]
        grouped = [self.create(SITE, site_group={"id": group}) for group in groups[:2]]
        sites, maker = [self.create(SITE) for _ in range(4)], self.create(MAKER)
        pair = [{"id": self.create(TAG)} for _ in range(2)]
        twice_tagged = self.create(SITE, tags=pair)
        self.update(groups[0], description={"value": "newer than its link"})
        return [
            lambda: self.update(twice_tagged, tags=pair[:1]),
            lambda: self.update(sites[0], facility={"value": "by hand"}),
            lambda: self.update(sites[1], site_group={"id": groups[2]}),
            lambda: self.update(sites[2], tags=[{"id": spare_tag}] if all_effective else []),
            lambda: self.relate("Add", sites[3], "tags", tags[3]),
            lambda: self.relate("Remove", tagged[0], "tags", tags[0]),
            lambda: self.update(tags[1], name={"value": "edited-name"}),
            lambda: self.delete(tags[2]),
            lambda: self.update(grouped[0], site_group=None),
            lambda: self.delete(grouped[1]),
            lambda: self.create(SITE, site_group={"id": groups[3]}),
            lambda: self.create("DcimDeviceType", manufacturer={"id": maker}),  # This kind is not mapped.
        ]

    def prepare_profile_edits(self) -> list[Edit]:
        """Return edits that assign, change, unassign and delete a profile. The sandbox does not apply profiles."""
        profiles = [self.create(f"Profile{SITE}", facility={"value": "profile"}) for _ in range(3)]
        sites = [self.create(SITE, profiles=[{"id": profile}]) for profile in profiles]
        plain = self.create(SITE)

        def change_profile() -> None:
            self.update(profiles[1], facility={"value": "changed"})
            # A task worker would do this, but the test server has none.
            self.branch.query(f'mutation {{ InfrahubProfilesRefresh(data: {{id: "{sites[1]}"}}) {{ ok }} }}')

        return [
            lambda: self.update(plain, profiles=[{"id": profiles[0]}]),
            lambda: self.update(sites[0], profiles=[]),
            change_profile,
            lambda: self.delete(profiles[2]),
        ]

    def _open_reader(self, watch: Watch | None = None) -> AbstractAsyncContextManager[InfrahubReader]:
        settings = InfrahubSettings(url=self.branch.url, branch=self.branch.name, token=SecretStr(self.branch.token))
        return open_reader(settings, schema_cache=SchemaCache(self._folder / "schemas"), watch=watch)

    async def plan(self, watch: Watch | None = None, **options: Any) -> Plan:
        loaded = write_config(self._folder, self._rows, _MAPPING, incremental={"full_resync_every": 0})
        async with self._open_reader(watch) as reader:
            if watch is None:
                await reader.start_watch()  # As in a pass, so that listings are reused.
            # A device type cannot lose its manufacturer.
            request = build_request(reader, self._folder, continue_on_error=True, **options)
            return await make_plan(loaded, request)

    async def assert_plans_agree(self, expected_read: str = "incremental") -> None:
        original = InfrahubReader.read_timestamps
        with mock.patch.object(InfrahubReader, "read_timestamps", autospec=True, side_effect=original) as listings:
            cached = await self.plan()
        self.listed_kinds = {call.args[1] for call in listings.call_args_list}
        full = await self.plan(use_cache=False)
        assert (cached.destination_read, full.destination_read) == (expected_read, "full")
        assert operations(cached) == operations(full)
        first, second = (list(read_raw_artifact(run.run_dir).iter_coverage()) for run in (cached, full))
        assert first == second
        assert cached.manifest.delete_operations_computed

    async def check(self, edits: list[Edit], *, seed: int, rounds: int) -> None:
        """Fill the cache, make the edits in random order, and compare the plans after each of some rounds."""
        await self.plan()
        random.Random(seed).shuffle(edits)
        for number in range(rounds):
            for edit in edits[number::rounds]:
                edit()
            await self.assert_plans_agree()

    async def check_reuse(self) -> None:
        """After :meth:`check`, compare the plans with all listings reused, and after a delete beside a create."""
        await self.assert_plans_agree()
        assert self.listed_kinds == set()

        oldest_tag = next(node_id for node_id, kind in self.kinds.items() if kind == TAG)
        self.delete(oldest_tag)
        self.create(TAG)
        await self.assert_plans_agree()
        assert TAG in self.listed_kinds
        assert MAKER not in self.listed_kinds

    async def plan_and_watch(self) -> Revision:
        """Plan, and return the revision of all that the planner has read."""
        async with self._open_reader() as reader:
            watch = await reader.start_watch()
        await self.plan(watch)
        assert watch.revision is not None
        return watch.revision

    async def read_revision(self, earlier: Revision) -> Revision:
        """Return the current revision of the same kinds."""
        async with self._open_reader() as reader:
            watch = await reader.start_watch()
            await reader.watch_kinds(earlier.kinds)
        assert watch.revision is not None
        return watch.revision

    async def check_revisions(self, edits: list[Edit]) -> None:
        """Check that the revision stands still without an edit, and moves with each."""
        before = await self.plan_and_watch()
        assert await self.read_revision(before) == before
        for number, edit in enumerate(edits):
            edit()
            after = await self.read_revision(before)
            assert (after.kinds, after.links) != (before.kinds, before.links), f"Edit {number} went unnoticed."
            before = after
