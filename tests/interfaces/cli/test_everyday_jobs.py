"""The page "Everyday jobs", on the schema that ``make sandbox`` serves."""

import shutil

import pytest

from scripts.paths import ROOT
from tests.support.harness.tutorials import SANDBOX_URL, Reader, list_blocks, start_sandbox

PAGE = "how-to/everyday-jobs.md"


def read_settings(page):
    [settings] = [text for language, text in list_blocks(page) if language == "toml"]
    return settings


def read_values(cli, kind, attribute):
    nodes = cli.sandbox.store.branches[cli.branch].iter_nodes(kind)
    return {node.values[attribute] for node in nodes}


def test_jobs_use_the_recommended_settings():
    recommended = read_settings("tutorials/from-netbox.md")
    with_example_schema = recommended.replace("InterfacePhysical.status", "DcimInterface.enabled")

    assert read_settings(PAGE) == with_example_schema.replace("https://infrahub.example.com", SANDBOX_URL)


@pytest.mark.slow
def test_jobs_print_what_the_page_shows_and_reach_infrahub(cli, private_cli_database):
    shutil.copytree(ROOT / "examples/spreadsheets", cli.folder, dirs_exist_ok=True)

    with start_sandbox(cli, private_cli_database) as newcomer:
        reader = Reader(newcomer)
        for language, text in list_blocks(PAGE):
            if language == "toml":
                (cli.folder / "apply-ledger.toml").write_text(text.replace(SANDBOX_URL, newcomer.sandbox.url))
            else:
                reader.follow(text)

        assert read_values(newcomer, "DcimDevice", "name") == {"rtr01", "sw01", "sw03"}
        assert read_values(newcomer, "DcimDevice", "serial") == {"FDO1001", "FOC2001", "FOC2099"}
        assert read_values(newcomer, "LocationSite", "name") == {"Bergen"}
        assert "Faulty" in read_values(newcomer, "InterfacePhysical", "description")
        [status] = newcomer.read(0, "status")
        assert status["state"] == "in_sync"
