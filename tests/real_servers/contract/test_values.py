"""The planner's validation and normalization, compared with what the tested series of Infrahub have stored."""

import json
from typing import Any

import pytest

from ledger.core.schema import parse_schema
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.values import check_value, normal_form
from producers.planner.extract.cells import parse_if_number
from tests.real_servers.contract.harness.attribute_inputs import VALUES
from tests.real_servers.contract.harness.recording import Transcript, read_recording
from tests.support.servers.probe_kinds import sandbox_document

ATTRIBUTES = parse_schema(sandbox_document()).kinds["ProbeValue"].attributes
SENT = [(field, label) for field, values in VALUES.items() for label in values if field not in ("secret", "hashed")]

STRICTER = {
    "a conversion that loses or guesses something": {
        "amount/text-of-a-fraction", "amount/fraction", "amount/true", "amount/false", "amount/underscored-text",
        "amount/exponent", "level/true",
    },
    "the text NULL, which reads back as null": {"plain/NULL", "area/NULL", "anything/NULL", "code/null-text"},
    "a line break behind an address": {"mac/newline-behind"},
    "digits that are no whole address": {"mac/number-as-text"},
    "text that no plan can hold": {"plain/nul"},
    "a fraction, of which nothing is left": {"anything/fraction"},
}  # fmt: skip
"""Values that the server accepts but the planner rejects, by reason."""


@pytest.fixture(scope="module")
def recordings() -> list[dict[str, Transcript]]:
    return [read_recording((1, 11)), read_recording((1, 12))]


def check_as_planner(field: str, value: Any) -> tuple[list[str], Any]:
    """Return the planner's problems with a value, and its normal form."""
    attribute = ATTRIBUTES[field]
    try:
        form = normal_form(attribute, parse_if_number(attribute, value), kind="ProbeValue")
    except UnserializablePayloadValueError as exc:
        return [exc.message], None
    return [fault.expected for fault in check_value(attribute, form)], form


@pytest.mark.rules("G6", "P70")
@pytest.mark.parametrize(("field", "label"), SENT, ids=lambda part: part)
def test_accepted_value_is_stored_in_normal_form(
    field: str, label: str, recordings: list[dict[str, Transcript]]
) -> None:
    faults, form = check_as_planner(field, VALUES[field][label])
    transcripts = [recording[f"value-{field}/{label}"] for recording in recordings]
    refusals = [recorded[0]["answer"]["errors"] for recorded in transcripts if "errors" in recorded[0]["answer"]]
    listed = any(f"{field}/{label}" in values for values in STRICTER.values())
    if faults:
        assert refusals or listed, f"rejected, but every server accepts it: {faults}"
    else:
        assert not refusals, f"accepted, but a server refuses it: {refusals}"
        assert not listed, "listed as rejected, but accepted"
        for recorded in transcripts:
            stored = recorded[1]["answer"]["data"]["ProbeValue"]["edges"][0]["node"][field]["value"]
            assert json.dumps(stored, sort_keys=True) == json.dumps(form, sort_keys=True)


def test_stricter_list_has_no_stale_entries() -> None:
    listed = {name for values in STRICTER.values() for name in values}
    assert listed <= {f"{field}/{label}" for field, label in SENT}
