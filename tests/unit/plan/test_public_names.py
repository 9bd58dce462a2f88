# mypy: ignore-errors
"""The public API of ``ledger.plan``."""

from __future__ import annotations

import subprocess
import sys

import pytest

import ledger.plan
from ledger.plan import errors, model, verify
from ledger.plan import read as reader
from ledger.plan.describe import short_repr
from ledger.plan.errors import PlanArtifactError

PUBLIC = {
    "read_saved_plan", "SavedPlan", "PlanManifest", "PlannedOperation", "PlanSummary", "RelationshipReference",
    "SourceSnapshotRecord", "VerificationFailure",
}  # fmt: skip


@pytest.mark.rules("A80", "A3")
def test_exports_match_specification() -> None:
    assert set(ledger.plan.__all__) == PUBLIC
    assert all(getattr(ledger.plan, name).__name__ == name for name in PUBLIC)
    assert ledger.plan.VerificationFailure is verify.VerificationFailure
    with pytest.raises(AttributeError, match="nothing_of_that_name"):
        ledger.plan.nothing_of_that_name  # noqa: B018  # the access is what is tested


@pytest.mark.rules("A81", "A82", "A84")
def test_verify_plan_signature_matches_specification() -> None:
    assert verify.verify_plan.__kwdefaults__ == {"write_surface_missing_on": None}
    arguments = verify.verify_plan.__code__.co_varnames[: verify.verify_plan.__code__.co_kwonlyargcount]
    assert arguments == ("artifact", "run_id", "config_version", "write_surface_missing_on")
    assert verify.verify_plan.__code__.co_argcount == 0
    assert verify.verify_plan.__annotations__["artifact"] == reader.RawPlanArtifact.__name__


def test_format_loads_without_parquet_and_terminal_libraries() -> None:
    program = (
        "import sys, ledger.plan.read, ledger.plan.verify, ledger.plan.write\n"
        "print([name for name in ('pyarrow', 'rich', 'infrahub_sdk', 'asyncpg', 'diffsync') if name in sys.modules])"
    )
    process = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)

    assert process.stdout.strip() == "[]"


@pytest.mark.rules("G11")
def test_g11_plan_errors_have_unique_codes_and_descriptions() -> None:
    classes = [cls for cls in vars(errors).values() if isinstance(cls, type) and cls.__module__ == errors.__name__]

    assert len({cls.code for cls in classes if issubclass(cls, PlanArtifactError)}) == len(classes) > 20
    for cls in classes:
        assert cls.__doc__
        assert issubclass(cls, PlanArtifactError)


@pytest.mark.rules("A88", "A89", "A90", "A92")
def test_manifest_has_no_retention_or_paging_fields() -> None:
    assert set(model.PlanManifest.model_fields) == {
        "format_version", "run_id", "created_at", "config_version", "source_snapshot", "operations_count",
        "delete_operations_computed", "plan_checksum", "destination_binding", "source", "coverage", "config_id",
        "registry_version", "package_checksum", "schema_fingerprint",
        "claims", "lineage", "partial_updates", "rebind_rows", "prune", "source_view", "reverts",
    }  # fmt: skip
    assert model.PlanManifest.model_config.get("extra") == "allow"


@pytest.mark.rules("A33")
def test_no_field_groups_operations_into_write_units() -> None:
    assert set(model.PlannedOperation.model_fields) == {
        "operation_id", "action", "kind", "identity", "tier", "payload", "relationships", "destination_id",
        "step", "created_by", "cascade",
    }  # fmt: skip
    assert set(model.RelationshipReference.model_fields) == {"field", "peer_kind", "cardinality", "peers", "peer_kinds"}


@pytest.mark.parametrize(
    "value", ["x" * 10**6, "\x1b[31m", "a\nb", 10**600, [1] * 1000, {"a": 1}, None, 1.5, True, b"x"]
)
def test_short_repr_is_bounded_and_printable(value: object) -> None:
    assert len(short_repr(value)) <= 80
    assert short_repr(value).isprintable()
