"""An in-memory Infrahub for demos and tests.

The sandbox is generated from a schema document (the response of ``GET /api/schema``). It imitates Infrahub 1.12,
including its error messages, codes and quirks. The contract tests compare it with a real server.

Simulated:

* ``/api/schema`` and ``/api/info``, and loading a schema extension, which keeps all objects.
* Create, Update, Upsert and Delete for each kind.
* List queries with ids, human-friendly ids, filters, pagination and counts.
* Creating, deleting, merging and rebasing branches, including conflicts.
* Opening, closing and merging Proposed Changes, without their checks.
* A token with all permissions, a token without a role, and anonymous reads.
* Validation, normalization, defaults, uniqueness, cascading deletes and the IP prefix tree.
* The values and links that a new object gets from its template.
* Number pools, if the schema has their kinds.
* Races between writes, if a fault holds one ``amid-write``. Otherwise writes run one at a time.

Not simulated: diffs, reads of past states, RelationshipAdd and RelationshipRemove, accounts and roles, pools of
addresses and prefixes, what profiles supply, the components of templates, computed attributes other than those of
prefixes, custom ordering, events, webhooks, tasks and persistence.

:class:`SandboxFaults` injects faults into selected requests, and :class:`Journal` records every mutation received. Both
are also available over HTTP under ``/sandbox``.
"""

from scripts.servers.sandbox.app import Sandbox, create_app
from scripts.servers.sandbox.faults import ActiveFault, FaultAnswer, FaultRule, SandboxFaults
from scripts.servers.sandbox.journal import Journal, JournalEntry
from scripts.servers.sandbox.server import serve
from scripts.servers.sandbox.store.store import SandboxStore

__all__ = [
    "ActiveFault",
    "FaultAnswer",
    "FaultRule",
    "Journal",
    "JournalEntry",
    "Sandbox",
    "SandboxFaults",
    "SandboxStore",
    "create_app",
    "serve",
]
