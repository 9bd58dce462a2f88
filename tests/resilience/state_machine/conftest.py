"""Register the Hypothesis profiles before the command line selects one."""

from __future__ import annotations

from tests.resilience.state_machine.machine import register_profiles

register_profiles()
