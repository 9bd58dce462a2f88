"""The documented keys of the commands' JSON output, for the snapshot of stable interfaces.

A key is named after its output, and then by its path. Arrays add nothing to the path::

    run state
    history found.peer_ids
    review resources.cascade.links

The keys are read from the code that produces them, so a key that is renamed or removed there disappears from this list.
A key counts as documented if ``docs/reference/output.md`` names it, or if the OpenAPI document describes its model.
"""

import ast
import inspect
import re
import textwrap
from collections.abc import Callable, Iterator, Mapping, Set
from typing import Any, NamedTuple

from pydantic import BaseModel

from ledger.app.admin.doctor import CheckResult
from ledger.app.ownership.conflicts import ConflictView
from ledger.app.ownership.resolve import ResolvedConflicts
from ledger.app.runs.rejections import RejectionResult
from ledger.app.runs.submit import Receipt
from ledger.app.sync.passes import SyncResult
from ledger.audit.drift.view import DriftView
from ledger.audit.history.changes import FieldChange
from ledger.audit.history.object_history import Blame, History, HistoryEntry
from ledger.audit.history.signoff import Signoff
from ledger.audit.history.state import ObjectState
from ledger.audit.integrity.records import event_to_dict
from ledger.audit.integrity.results import VerifyReport
from ledger.cli.output import write_stream_header
from ledger.core.principal import Principal
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus
from ledger.review import document
from producers.planner.result import Plan
from scripts.docs import openapi
from scripts.paths import ROOT

_PAGE = ROOT / "docs/reference/output.md"

_MODELS: dict[str, type[BaseModel]] = {
    "approval": RejectionResult,
    "blame": Blame,
    "change": FieldChange,
    "check": CheckResult,
    "conflict": ConflictView,
    "drift": DriftView,
    "history": History,
    "plan": Plan,
    "receipt": Receipt,
    "resolve": ResolvedConflicts,
    "run": Run,
    "status": SyncStatus,
    "sync": SyncResult,
    "verify": VerifyReport,
    # These are not printed alone, but are parts of several outputs.
    "history-entry": HistoryEntry,
    "principal": Principal,
    "signoff": Signoff,
}
"""The model of each output. If one contains another, as a run contains its approval, the keys are listed only once."""


class _Builder(NamedTuple):
    """A function that builds a part of an output as a dictionary, and the heading under which the page describes it."""

    prefix: str
    function: Callable[..., Any]
    heading: str


_BUILDERS = (
    _Builder("event ", event_to_dict, "Fields"),
    _Builder("ndjson-header ", write_stream_header, "Output formats"),
    _Builder("review ", document.build_review_document, "Deletes"),
    _Builder("review resources.", document._build_resource, "Deletes"),
    _Builder("review resources.cascade.", document._build_removed_object, "Deletes"),
    _Builder("state ", ObjectState.to_dict, "Deletes"),
    _Builder("state ", ObjectState.to_dict, "State"),
    _Builder("state in_doubt.", ObjectState.list_doubts, "Deletes"),
)


def list_keys() -> Iterator[str]:
    """Yield each documented key, after the name of its output."""
    page = _PAGE.read_text(encoding="utf-8")
    named_keys = _find_quoted_words(page)
    api_models = openapi.build_document()["components"]["schemas"].keys()
    output_models = {model.__name__ for model in _MODELS.values()}

    for output, model in _MODELS.items():
        schema = model.model_json_schema(mode="serialization")
        definitions = {model.__name__: schema, **schema.get("$defs", {})}
        for owner, path in _walk_model(model.__name__, definitions, skipped=output_models):
            if owner in api_models or path[-1] in named_keys:
                yield f"{output} {'.'.join(path)}"

    for builder in _BUILDERS:
        section = page.partition(f"# {builder.heading}\n")[2].partition("\n#")[0]
        code = ast.parse(textwrap.dedent(inspect.getsource(builder.function)))
        for key in _find_literal_keys(code) & _find_quoted_words(section):
            yield builder.prefix + key


def _find_quoted_words(text: str) -> set[str]:
    """Return the words in the code spans of a Markdown text."""
    spans = re.findall(r"`([^`\n]+)`", text)
    return set(re.findall(r"\w+", " ".join(spans)))


def _walk_model(name: str, definitions: Mapping[str, Any], skipped: Set[str]) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield the path of each key in a model and its nested models, with the name of the model that has the key."""
    for key, schema in definitions[name].get("properties", {}).items():
        yield name, (key,)
        for nested_name in _find_references(schema) - skipped:
            for owner, path in _walk_model(nested_name, definitions, skipped | {nested_name}):
                yield owner, (key, *path)


def _find_references(schema: Any) -> set[str]:
    """Return the names of the definitions that a JSON schema refers to, such as the model of an array's items."""
    return set(re.findall(r"#/\$defs/(\w+)", str(schema)))


def _find_literal_keys(node: ast.AST) -> set[str]:
    """Return the keys that some code writes as ``{"key": value}`` or ``record["key"] = value``."""
    if isinstance(node, ast.ListComp):  # These are the keys of a nested array's items.
        return set()
    expressions: list[ast.expr | None] = []
    if isinstance(node, ast.Dict):
        expressions += node.keys
    elif isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Store):
        expressions.append(node.slice)

    keys = {str(expression.value) for expression in expressions if isinstance(expression, ast.Constant)}
    for child in ast.iter_child_nodes(node):
        keys |= _find_literal_keys(child)
    return keys
