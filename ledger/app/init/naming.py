"""Choose the name of a new sync, and the names of its files.

The ledger records ownership under the sync's name. If two syncs had the same name, the ledger would treat them as one
source, and they would overwrite and delete each other's data. The default name is therefore derived from the location
of the data, as the table shows. ``init`` refuses a derived name that is already in use.

=====================================  ==================
Source                                 Name
=====================================  ==================
``https://netbox.example.com``         ``netbox``
``https://inventory.example.com``      ``netbox-inventory``
The file ``devices.csv``               ``devices``
The folder ``assets``                  ``assets``
``campus/data``, with only tags.csv    ``campus-tags``
=====================================  ==================
"""

import ipaddress
import os
import shlex
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from pydantic import TypeAdapter, ValidationError

from ledger.app.context import Context, ledger_exists
from ledger.app.producer_backend import get_backend
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, UsageError
from ledger.events.commit import SourceName
from producers.config.generated import DEFAULT_CONFIG_FILE, EXTENSION_FILE, get_own_extension_path
from producers.config_loader import read_yaml_document
from producers.scaffold.naming import split_words
from producers.sources import Source, get_location
from producers.sources.files import FileSource

_MAX_DERIVED_LENGTH = 60
_GENERIC_HOSTS = {"api", "localhost", "www"}
_GENERIC_FOLDERS = {"csv", "data", "download", "downloads", "export", "exports", "file", "files", "import", "imports"}
_GENERIC_FOLDERS |= {"in", "input", "inputs", "json", "jsonl", "out", "output", "source", "sources", "temp", "tmp"}
_GENERIC_FOLDERS |= {"xlsx", "yaml"}


def derive_name(source_name: str, source: Source, file: str = "") -> str:
    """Return a name that tells where a source's data is. ``source_name`` is its type, such as ``csv``.

    ``file`` is the name of the only file that the source reads, if the user has named one.
    """
    if _is_descriptive(Path(file).stem):
        words = split_words(Path(file).stem)
    elif isinstance(source, FileSource):
        words = _describe_folder(Path(source.location), source.list_endpoints())
    else:
        words = _describe_host(source_name, urlsplit(get_location(source) or "").hostname or "")
    return "-".join(words)[:_MAX_DERIVED_LENGTH].rstrip("-") or source_name


def _describe_folder(folder: Path, file_names: list[str]) -> list[str]:
    descriptive = next((path for path in (folder, *folder.parents) if _is_descriptive(path.name)), None)
    words = split_words(descriptive.name) if descriptive else []
    is_for_this_source = descriptive == folder and folder != Path.cwd().resolve()
    if not is_for_this_source and len(file_names) == 1:  # Other sources may be in the same place.
        words += [word for word in split_words(file_names[0]) if word not in words]
    return words


def _is_descriptive(name: str) -> bool:
    return any(word not in _GENERIC_FOLDERS and not word.isdigit() for word in split_words(name))


def _describe_host(product: str, host: str) -> list[str]:
    with suppress(ValueError):
        ipaddress.ip_address(host)
        return [product]
    label = host.partition(".")[0]
    words = [] if label in _GENERIC_HOSTS else split_words(label)
    return words if product in label else [product, *words]


def require_valid_name(name: str) -> None:
    """Raise ``UsageError`` if the user has given a name that a sync cannot have."""
    try:
        TypeAdapter(SourceName).validate_python(name)
    except ValidationError:
        raise UsageError(
            f"{name!r} cannot be the name of a sync.",
            next_action="use up to 128 letters, digits, dots, hyphens and underscores, starting with a letter or digit",
        ) from None


async def require_unused_name(context: Context, name: str, folder: Path, binding: DestinationBinding) -> None:
    """Refuse a derived name that is already used in the folder or in the ledger. This creates no ledger.

    Raises:
        ConfigurationError: The name is in use.
        LedgerUnavailableError: There is a ledger, but it does not answer.
    """
    for path, other in list_syncs(folder).items():
        if other == name:
            update = shlex.join(["apply-ledger", "init", "--update", "--config-file", str(path)])
            raise ConfigurationError(
                f"{path} already has a sync named '{name}'.",
                next_action=f"update that sync with `{update}`, or choose a different name with --name",
            )
    if has_ledger(context) and (await get_backend(context).read_source(binding, name)).is_known:
        raise ConfigurationError(
            f"The ledger already knows a sync named '{name}'.",
            next_action=f"choose another name with --name or, if this is the same source, give --name {name}",
        )


def has_ledger(context: Context) -> bool:
    """Return whether there is a ledger to ask, here or on a server."""
    return context.settings.server is not None or ledger_exists(context.settings)


def list_syncs(folder: Path) -> dict[Path, str]:
    """Return the name of the sync in each configuration file of a folder."""
    names = {}
    for path in sorted([*folder.glob("*.yml"), *folder.glob("*.yaml")]):
        with suppress(ConfigurationError):  # Any other file may be there.
            document = read_yaml_document(path)
            if "schema_mapping" in document:
                names[path] = str(document.get("name"))
    return names


def choose_config_file(name: str) -> Path:
    """Return the file for a new sync: ``config.yml`` or, if that exists, a file that is named after the sync."""
    if not os.path.lexists(DEFAULT_CONFIG_FILE):
        return DEFAULT_CONFIG_FILE
    own = Path(f"{name}.yml")
    is_data = own.is_file() and own not in list_syncs(Path())  # As after `init devices.yml`.
    return Path(f"{name}.sync.yml") if is_data else own


def choose_extension_file(config_file: Path) -> Path:
    """Return the file for a new sync's schema extension. Only the first sync in a folder gets the short name."""
    shared = config_file.with_name(EXTENSION_FILE)
    has_other_sync = bool(list_syncs(config_file.parent))
    if not has_other_sync or (config_file.name == DEFAULT_CONFIG_FILE.name and not os.path.lexists(shared)):
        return shared
    return get_own_extension_path(config_file)
