"""The name that ``init`` gives a sync, and its files in a folder that has another one."""

from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from ledger.app.init.naming import derive_name
from producers.sources import Source
from producers.sources.files import CsvSource
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute


@pytest.mark.parametrize(
    ("url", "name"),
    [
        ("https://netbox.example.com/api", "netbox"),
        ("https://netbox-lab.example.com/api", "netbox-lab"),
        ("https://inventory.example.com/api", "netbox-inventory"),
        ("http://10.0.0.1:8000/api", "netbox"),
        ("http://localhost:8000/api", "netbox"),
    ],
)
def test_server_is_named_after_its_host(url: str, name: str) -> None:
    assert derive_name("netbox", cast("Source", SimpleNamespace(location=url))) == name


@pytest.mark.parametrize(
    ("files", "name"),
    [
        (["assets/Asset register.csv"], "assets"),
        (["Büro Süd/a.csv", "Büro Süd/b.csv"], "buro-sud"),
        (["campus/data/tags.csv"], "campus-tags"),
        (["campus/exports/2026/a.csv", "campus/exports/2026/b.csv"], "campus"),
    ],
)
def test_files_are_named_after_the_nearest_folder_that_tells(tmp_path: Path, files: list[str], name: str) -> None:
    folder = (tmp_path / files[0]).parent
    folder.mkdir(parents=True)
    for file in files:
        (tmp_path / file).touch()
    assert derive_name("csv", CsvSource(settings={"directory": "."}, base_directory=folder)) == name


@pytest.mark.parametrize(("file", "name"), [("devices.csv", "devices"), ("export.csv", "campus")])
def test_single_file_gives_its_own_name_if_that_tells(tmp_path: Path, file: str, name: str) -> None:
    (tmp_path / "campus").mkdir()
    assert derive_name("csv", CsvSource(settings={"directory": "campus"}, base_directory=tmp_path), file) == name


def init(trial: Trial, directory: str, text: str, *options: str, code: int = 0) -> str:
    (trial.folder / directory).mkdir(parents=True, exist_ok=True)
    (trial.folder / directory / "tags.csv").write_text(text)
    return trial.run("init", "--source", "csv", "--source-setting", f"directory={directory}", *options, code=code)


@pytest.mark.slow
def test_further_sync_gets_its_own_files_and_no_ledger_is_created(trial: Trial) -> None:
    trial.serve_kinds(kind("Tag"))
    init(trial, "campus", "name,color\na,red\n", "--add", "color")
    first = {name: trial.read(name) for name in ("config.yml", "schema-extension.yml", "config.init.lock")}
    output = init(trial, "wan", "name,weight\nx,1\n", "--add", "weight")

    assert "schema load wan.schema-extension.yml --wait 60\nnext: apply-ledger sync wan\n" in output
    (trial.folder / "wan/tags.csv").write_text("name,weight,owner\nx,1,me\n")
    output = trial.run("init", "--update", "--name", "wan", "--add", "owner")
    assert "schema load wan.schema-extension.yml --wait 60" in output
    assert "owner" in trial.read("wan.schema-extension.yml")
    assert {name: trial.read(name) for name in first} == first
    assert not (trial.folder / "ledger").exists()


@pytest.mark.slow
def test_name_of_another_file_in_the_folder_is_refused(trial: Trial) -> None:
    trial.serve_kinds(kind("Tag"))
    init(trial, "a/tags", "name\na\n")

    assert "config.yml already has a sync named 'tags'" in init(trial, "b/tags", "name\nb\n", code=1)
    assert "cannot be the name" in init(trial, "b/tags", "name\nb\n", "--name", "../b", code=64)
    assert "Created b-tags.yml" in init(trial, "b/tags", "name\nb\n", "--name", "b-tags")


@pytest.mark.slow
def test_name_that_the_ledger_knows_is_refused_unless_it_is_given(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    trial.serve_kinds(kind("Tag"))
    init(trial, "a/labels", "name\na\n", "--config-file", "a/config.yml")
    trial.run("sync", "--yes", "--config-file", "a/config.yml")

    assert "already knows a sync named 'labels'" in init(trial, "b/labels", "name\nb\n", code=1)
    assert not (trial.folder / "config.yml").exists()
    init(trial, "b/labels", "name\nb\n", "--name", "labels")


@pytest.mark.long
@pytest.mark.slow
def test_name_is_not_guessed_while_the_ledger_is_unreachable(trial: Trial) -> None:
    trial.environment["APPLY_LEDGER_DSN"] = "postgresql://nobody@127.0.0.1:1/ledger"
    trial.serve_kinds(kind("Tag"))
    init(trial, "campus", "name\na\n", code=8)
    assert not (trial.folder / "config.yml").exists()
    init(trial, "campus", "name\na\n", "--name", "campus")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--create",)])
def test_two_teams_with_files_alike_keep_their_objects(
    trial: Trial, cli_database: Path, options: tuple[str, ...]
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sandbox = trial.serve_kinds(kind("Tag", attribute("description", optional=True)))
    for team, own in {"campus": "abc", "wan": "xyz"}.items():
        text = "name,description\n" + "".join(f"{name},{team}\n" for name in ("core", "edge", "lab", "dmz", *own))
        added = ["--add", "description"] if team == "wan" else []  # It differs from the first team's.
        output = init(trial, f"{team}/data", text, "--config-file", f"{team}/config.yml", *options, *added)
        trial.run("sync", "--yes", "--prune", "--config-file", f"{team}/config.yml")

    expected = dict.fromkeys(("core", "edge", "lab", "dmz", *"abc"), "campus")
    expected |= dict.fromkeys("xyz" if options else "", "wan")
    assert read_values(sandbox, "AcmeTag", "description") == expected
    assert ("AcmeTag.description: campus-tags (4)" in output) == (not options)
