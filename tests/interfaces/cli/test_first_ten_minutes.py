"""The tutorial "The first ten minutes", on the schema that ``make sandbox`` serves."""

import pytest

from tests.support.harness.tutorials import Reader, list_blocks, start_sandbox

pytestmark = pytest.mark.slow

FILES = {"json": "data/tags.jsonl", "yaml": "config.yml"}


def test_tutorial_prints_what_it_shows(cli, private_cli_database):
    (cli.folder / "data").mkdir()
    cli.variables["LOGNAME"] = "ada"

    with start_sandbox(cli, private_cli_database) as newcomer:
        reader = Reader(newcomer)
        for language, text in list_blocks("tutorials/first-ten-minutes.md"):
            if language in FILES:
                (cli.folder / FILES[language]).write_text(text)
            else:
                reader.follow(text)

        assert newcomer.sandbox.store.count("BuiltinTag") == 2
