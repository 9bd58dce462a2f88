"""Temporary storage for the per-run documents of a projection that is being rebuilt."""

from __future__ import annotations

from collections.abc import Iterator

from ledger.audit.model.scratch import ScratchDatabase
from ledger.projections.fold import State

_MAX_CACHED = 1_000


class SubjectStates(ScratchDatabase):
    """Projection documents by subject. Recently changed ones stay in memory as objects."""

    def __init__(self) -> None:
        super().__init__("create table state (subject text primary key, model text, document blob)")
        self._cache: dict[str, State] = {}
        self._models: dict[str, type[State]] = {}

    def get(self, subject: str) -> State | None:
        """Return the document of a subject, if it has one."""
        if subject in self._cache:
            return self._cache[subject]
        row = self._db.execute("select model, document from state where subject = ?", (subject,)).fetchone()
        return None if row is None else self._models[row[0]].model_validate_json(row[1])

    def put(self, subject: str, state: State) -> None:
        """Replace the document of a subject."""
        self._cache[subject] = state
        if len(self._cache) > _MAX_CACHED:
            self._flush()

    def iter_documents(self) -> Iterator[tuple[str, bytes]]:
        """Yield each subject with the canonical JSON of its document."""
        self._flush()
        yield from self._db.execute("select subject, document from state")

    def _flush(self) -> None:
        for subject, state in self._cache.items():
            model = type(state)
            self._models[model.__name__] = model
            self._db.execute("replace into state values (?, ?, ?)", (subject, model.__name__, state.canonical_bytes()))
        self._cache.clear()
