"""An in-memory source, which like a plug-in can yield values that JSON cannot represent."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pytest


@dataclass
class MemorySource:
    """Implements ``Source`` over rows in memory; an endpoint in ``failures`` raises after that many rows."""

    endpoints: Mapping[str, Sequence[Mapping[str, Any]]]
    failures: Mapping[str, tuple[int, Exception]] = field(default_factory=dict)
    incomplete_read: str | None = None

    def count(self, endpoint: str) -> int | None:
        return None

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        after, failure = self.failures.get(endpoint, (0, None))
        for number, row in enumerate(self.endpoints[endpoint]):
            if failure is not None and number == after:
                raise failure
            yield row

    def install(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Make every plan in this test read this source, regardless of its configuration."""
        monkeypatch.setattr("producers.planner.sync.open_configured_source", lambda *_args, **_settings: self)
