"""The index holds no secret, and whatever happens to it costs only time."""

import sqlite3
from dataclasses import fields
from unittest import mock

import pytest
from pydantic import SecretStr

from ledger.app.sync.shortcut import SavedPass
from producers.narrow.encoding import RowHasher
from producers.narrow.index import Index
from producers.planner.extract.records import SourceRecord

PASSWORD = "hunter2-Xy7"


class Killed(BaseException):
    """Ends a pass as a signal would: no handler of errors sees it."""


@pytest.mark.rules("G12")
async def test_index_has_neither_an_unmapped_column_nor_a_withheld_value(network):
    network.devices[1]["enable"] = PASSWORD
    network.devices[2]["nested"] = {"secret": PASSWORD}
    network.devices[3]["note"] = f"password: {PASSWORD}"
    await network.settle()
    assert network.is_narrow(await network.edit(1, note="new"))

    content = network.index_path.read_bytes()

    assert b"sw1" in content
    assert PASSWORD.encode() not in content


@pytest.mark.rules("G12")
async def test_new_value_with_a_password_reaches_neither_the_index_nor_infrahub(network):
    await network.settle()

    await network.edit(1, note=f"password: {PASSWORD}")
    await network.settle()

    assert network.read("sw1") == "old"
    assert PASSWORD.encode() not in network.index_path.read_bytes()


@pytest.mark.rules("G12")
def test_digest_of_a_row_cannot_be_computed_without_the_credential():
    digests = {RowHasher(SecretStr(token)).compute_digest("row") for token in ("one", "other")}

    assert len(digests) == 2


def test_index_accounts_for_every_attribute_of_a_record():
    stored = {"entry", "row_number", "row_id", "url_type", "sheet_row", "values", "defaulted", "qualified_names"}
    stored |= {"references", "null_references", "first_values"}
    without_document = {"errors", "invalid_fields", "withheld"}
    only_for_messages = {"original_values"}
    never_indexed = {"item_numbers", "origin", "client_id", "row_keys"}

    attributes = {field.name for field in fields(SourceRecord)}

    assert attributes == stored | without_document | only_for_messages | never_indexed, "See narrow/encoding.py."


@pytest.mark.parametrize("kept_bytes", [0, 100, 8192])
async def test_damaged_index_costs_only_time(network, kept_bytes):
    await network.settle()
    content = network.index_path.read_bytes()
    network.index_path.write_bytes(content[:kept_bytes] + bytes(len(content) - kept_bytes))
    network.edit_by_hand("sw5", rack="typed")

    result = await network.edit(1, note="new")

    assert not network.is_narrow(result)
    assert network.read("sw1") == "new"
    assert network.is_narrow(await network.edit(2, note="new"))


@pytest.mark.parametrize(("owner", "method"), [(Index, "update_record"), (Index, "_write_facts"), (SavedPass, "write")])
async def test_pass_after_one_that_was_killed_while_it_updated_the_index_is_right(network, owner, method):
    await network.settle()
    with mock.patch.object(owner, method, side_effect=Killed), pytest.raises(Killed):
        await network.edit(1, note="new")

    await network.edit(1, note="old")  # The row is again as the index last had it.

    assert network.read("sw1") == "old"


@pytest.fixture
def full_disk():
    """Return a context manager in which SQLite cannot write a page, as on a full disk."""
    connect = sqlite3.connect

    def connect_without_space(*arguments, **options):
        connection = connect(*arguments, **options)
        connection.execute("pragma max_page_count = 1")  # An existing file only stops growing.
        connection.set_authorizer(lambda action, *_: sqlite3.SQLITE_DENY if action == sqlite3.SQLITE_UPDATE else 0)
        return connection

    return lambda: mock.patch.object(sqlite3, "connect", connect_without_space)


async def test_whole_pass_succeeds_if_the_index_does_not_fit_on_the_disk(network, full_disk):
    await network.settle()

    with full_disk():
        await network.edit(1, serial="T1")

    assert network.read("sw1", "serial") == "T1"
    assert not network.index_path.exists()


async def test_pass_after_a_narrow_one_with_a_full_disk_is_right(network, full_disk):
    await network.settle()
    with full_disk():
        assert network.is_narrow(await network.edit(1, note="new"))

    await network.edit(1, note="old")

    assert network.read("sw1") == "old"


async def test_edit_in_infrahub_is_checked_again_if_the_disk_was_full(network, full_disk):
    await network.settle()
    await network.edit(1, note="new")
    with full_disk():
        assert (await network.sync()).shortcut

    assert network.is_narrow(await network.edit(1, note="newer"))
    assert network.read("sw1") == "newer"
