"""Makes the state machine's profiles known before one is chosen on the command line."""

from __future__ import annotations

from tests.resilience.state_machine import machine as profiles

profiles.register()
