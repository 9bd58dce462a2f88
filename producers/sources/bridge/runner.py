"""Run an infrahub-sync adapter in a separate process.

This script is executed by the user's Python interpreter, in which infrahub-sync is installed. The script must work on
Python 3.10, and must not import apply-ledger.

The script reads one JSON request from stdin. In the request, ``config`` is an infrahub-sync configuration, and
``models`` describes the fields of each kind.

The script writes one JSON reply to stdout. On success, ``objects`` contains the rows of each kind. On failure,
``error`` contains the reason. Everything that the adapter prints is redirected to stderr.
"""

from __future__ import annotations

import importlib.util
import json
import logging
import os
import select
import sys
import threading
from pathlib import Path
from typing import Any

_TYPES: dict[str, Any] = {"str": str, "int": int, "bool": bool, "list": list[Any], "peers": list[str], "any": Any}


def main() -> None:
    """Answer the request on stdin."""
    request = json.load(sys.stdin)
    # Keep a private copy of stdout for the reply, and send whatever else is printed to stderr.
    output = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    threading.Thread(target=_exit_when_abandoned, args=(output.fileno(),), daemon=True).start()
    logging.basicConfig(level=logging.INFO)
    sys.path[0] = os.getcwd()  # For an adapter that is named by a dotted path.
    try:
        reply = json.dumps({"objects": _load_objects(request["config"], request["models"])}, default=str)
    except (Exception, SystemExit) as exc:
        logging.exception("The adapter failed")
        reply = json.dumps({"error": f"{type(exc).__name__}: {exc}", "is_import_error": isinstance(exc, ImportError)})
    with output:
        output.write(reply)
    sys.stdout.flush()
    os._exit(0)  # A thread of the adapter must not keep the process alive.


def _exit_when_abandoned(output: int) -> None:
    """End the process once nobody can read its reply, so that an adapter which hangs does not outlive apply-ledger."""
    poller = select.poll()
    poller.register(output, select.POLLERR | select.POLLHUP)
    poller.poll()
    os._exit(1)


def _load_objects(document: dict[str, Any], models: dict[str, Any]) -> dict[str, list[dict[str, Any]]]:
    """Build the classes that ``infrahub-sync generate`` would write, and have the adapter fill its store."""
    from diffsync.store.local import LocalStore
    from infrahub_sync import SyncInstance

    config = SyncInstance(**document)
    adapter_base, model_base = _resolve_classes(config.source.adapter or config.source.name, config.adapters_path)
    classes = {kind: _build_model(kind, model, model_base) for kind, model in models.items()}
    adapter_class = type(f"{config.source.name.title()}Sync", (adapter_base,), classes)
    adapter = adapter_class(config=config, target="source", adapter=config.source, internal_storage_engine=LocalStore())
    adapter.top_level = [kind for kind in config.compute_order() if kind in models]
    adapter.load()
    return {kind: [_export(item) for item in adapter.get_all(kind)] for kind in models}


def _resolve_classes(spec: str, paths: list[str]) -> tuple[type, type]:
    """Return the adapter's class and the base class of its models."""
    from diffsync import DiffSyncModel
    from infrahub_sync.plugin_loader import PluginLoader, PluginLoadError

    module = spec.partition(":")[0]
    try:
        adapter = PluginLoader.from_env_and_args(paths).resolve(spec)
    except PluginLoadError:
        _raise_import_error(module, paths)
        raise
    try:
        # The first loader would answer from its cache, with the adapter.
        return adapter, PluginLoader.from_env_and_args(paths).resolve(module, default_class_candidates=("Model",))
    except PluginLoadError:
        return adapter, DiffSyncModel


def _raise_import_error(module: str, paths: list[str]) -> None:
    """Import an adapter again, because infrahub-sync's loader hides the reason, such as a missing package."""
    stem = module.removesuffix(".py")
    for folder in (".", *paths):
        for candidate in (Path(folder, f"{stem}.py"), Path(folder, module, "__init__.py")):
            if candidate.is_file():
                _import_file(candidate)
                return
    if "/" not in module:
        importlib.import_module(module if "." in module else f"infrahub_sync.adapters.{module}")


def _import_file(path: Path) -> None:
    """Import a file as infrahub-sync does: ``__init__.py`` becomes a package, in which relative imports work."""
    spec = importlib.util.spec_from_file_location("_adapter", path.absolute())
    if spec is not None and spec.loader is not None:
        sys.modules[spec.name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[spec.name])


def _build_model(kind: str, model: dict[str, Any], base: Any) -> Any:
    annotations: dict[str, Any] = {"local_id": str | None, "local_data": Any}
    namespace = {
        "__module__": __name__,
        "__annotations__": annotations,
        "_modelname": kind,
        "_identifiers": tuple(model["identifiers"]),
        "_attributes": tuple(model["attributes"]),
        "local_id": None,
        "local_data": None,
    }
    for name, field in model["fields"].items():
        annotations[name] = _TYPES[field["type"]]
        if "default" in field:
            namespace[name] = field["default"]
            if field["type"] != "any":
                annotations[name] |= None
    return type(kind, (base,), namespace)


def _export(item: Any) -> dict[str, Any]:
    """Return an object as a row. A field that is null, or that the adapter never set, is left out."""
    row = {"id": item.get_unique_id(), **item.get_identifiers()}
    for name, value in item.get_attrs().items():
        # Appending to a default list does not add the field to model_fields_set.
        is_appended = isinstance(value, list) and value != type(item).model_fields[name].default
        if value is not None and (name in item.model_fields_set or is_appended):
            row[name] = value
    return row


if __name__ == "__main__":
    main()
