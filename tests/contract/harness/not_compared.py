"""Server behavior that the contract cases do not compare, and how it is covered instead."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NotCompared:
    """A behavior that is not compared. ``instead`` describes the sandbox's behavior and any other tests."""

    what: str
    why: str
    instead: str


NOT_COMPARED: tuple[NotCompared, ...] = (
    NotCompared(
        "[haz] Concurrent writes to the peers of one object duplicate edges, or give a single-peer relationship two"
        " peers, which makes the object unreadable.",
        "The race depends on timing, so it cannot be recorded.",
        "A request held `amid-write` reproduces it (`tests/contract/sandbox/test_overlaps.py`). `make live` shows it"
        " on a real server.",
    ),
    NotCompared(
        "[haz] Concurrent creates with the same id, of a kind without unique fields, create two objects.",
        "The race depends on timing.",
        "`amid-write` reproduces it. Kinds with a key are compared (`race/same-own-id-with-a-key`).",
    ),
    NotCompared(
        "[haz] When its database or process fails, the server returns an error with HTTP 200, HTTP 503, a plain-text"
        " HTTP 500 or nothing, whether or not it wrote.",
        "It requires killing the server.",
        "Injected faults, with and without the write (`tests/contract/write_surface/test_faults.py`)."
        " `make live-crash` kills a real server.",
    ),
    NotCompared(
        "Load shedding (HTTP 429), and writes during a merge (HTTP 200, status 423).",
        "Neither can be triggered reliably.",
        "Injected faults.",
    ),
    NotCompared(
        "Session expiry (TOKEN_EXPIRED).",
        "The client uses API tokens, not login sessions. An expired API token is compared (`access/expired-token`).",
        "The sandbox has no sessions, and rejects any `Authorization` header.",
    ),
    NotCompared(
        "The permission queries of `doctor` (`permissions`, `AccountProfile`, `InfrahubPermissions`).",
        "The sandbox has two fixed tokens and no accounts.",
        "`doctor` skips these checks on the sandbox. `make live` tests them on a real server.",
    ),
    NotCompared(
        "Reads of past states (`?at=`).",
        "The sandbox keeps no history, and the client does not request any.",
        "The sandbox validates the timestamp as the server does, then returns the current state.",
    ),
    NotCompared(
        "Profiles, groups, resource pools, templates, artifacts, diffs and proposed changes.",
        "The sandbox does not simulate their effects.",
        "Profiles, groups and templates are ordinary objects that supply no values.",
    ),
    NotCompared(
        "Values that a background worker computes: computed attributes and human-friendly ids of related objects.",
        "The test server runs without a worker.",
        "The sandbox computes human-friendly ids on each read.",
    ),
    NotCompared("Latency and timeouts.", "They depend on the machine.", "Injected delays."),
    NotCompared(
        "The tests in `tests/contract/sandbox` and `tests/contract/write_surface`.",
        "They need direct access to the sandbox's store, journal and faults.",
        "`tests/contract/parity` tests the write surface and the reader on both servers, and `tests/e2e/live` on a"
        " real one.",
    ),
)
