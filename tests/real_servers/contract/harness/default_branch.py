"""The opt-in for writing to the default branch of a real server."""

import os

from tests.support.servers.live_infrahub import LiveInfrahub

MAIN = "APPLY_LEDGER_TEST_INFRAHUB_MAIN"
"""Set this variable to any value to let the tests write to the default branch."""


def require_main_opt_in(live: LiveInfrahub) -> None:
    """Fail unless the server is disposable or the user has opted in. Requested live tests are never skipped."""
    if not live.is_disposable and not os.environ.get(MAIN):
        raise RuntimeError(
            f"the contract cases load kinds into the default branch of {live.url}, write objects to it and merge"
            f" branches into it: set {MAIN}=yes if that is meant, or leave tests/real_servers/contract out"
        )
