"""Names that a person has set in Infrahub, and has kept."""

import pytest

from tests.support.harness.sheets import Sheets, cli, sheets

__all__ = ["cli", "sheets"]


@pytest.mark.slow
async def test_other_rows_sync_while_a_new_row_wants_the_last_name_in_a_chain_of_kept_names(sheets: Sheets) -> None:
    sheets.config["track_renames"] = True
    await sheets.sync()
    for old, new in (("sw2", "core"), ("sw1", "sw2")):
        sheets.cli.sandbox.store.update(sheets.find(old), {"name": new})
    await sheets.reject(await sheets.sync())
    sheets.files["devices"] += "5,core,,SN5,ams\n6,sw6,,SN6,ams\n"

    result = await sheets.sync()

    serials = {fields["name"]: fields["serial"] for fields in sheets.read().values() if "serial" in fields}
    assert serials == {"sw2": "SN1", "core": "SN2", "sw3": "SN3", "sw4": "SN4", "sw6": "SN6"}
    assert result.plan.findings
