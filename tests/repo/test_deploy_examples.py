"""The files in ``examples/deploy`` use existing metrics, settings and commands."""

import configparser
import json
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, get_args

import pytest
import yaml

from ledger.app.settings import PREFIX, Settings, load_settings
from ledger.app.worker import monitoring
from ledger.cli.main import main
from ledger.core.exit_codes import ExitCode
from ledger.lifecycle.sync_status import SyncState
from scripts.paths import ROOT

FOLDER = ROOT / "examples/deploy"
UNITS = sorted(FOLDER.glob("*.service"))

SERIES = {monitoring.PREFIX + name: metric for name, metric in monitoring.METRICS.items()}
_IDENTIFIER = re.compile(r"[a-zA-Z_][a-zA-Z0-9_]*")
_SELECTOR = re.compile(r"(apply_ledger_\w+)(?:\{([^}]*)\})?")
_MATCHER = re.compile(r'(\w+)(?:=~|!~|!=|=)"([^"]*)"')
_GROUPED = re.compile(r"\b(?:by|on) \(([^)]*)\)")
_TEMPLATE = re.compile(r"\$labels\.(\w+)")
_TARGET_LABELS = {"instance", "job"}
"""Added by Prometheus itself."""
_WORKER_SERIES = {monitoring.PREFIX + name for name in ("component_up", "database_up", "scrape_complete")}
"""These describe one worker. Every worker reports the same value for each of the others."""


def _load_rules() -> Iterator[dict[str, Any]]:
    for group in yaml.safe_load((FOLDER / "alerts.yml").read_text(encoding="utf-8"))["groups"]:
        yield from group["rules"]


RULES = list(_load_rules())
[PROBE_RULE] = [rule for rule in RULES if "probe_success" in rule["expr"]]
DASHBOARD = json.loads((FOLDER / "grafana-dashboard.json").read_bytes())
PANELS = [panel for panel in DASHBOARD["panels"] if panel["datasource"]["type"] == "prometheus"]
"""The other panels use SQL, and ``tests/ledger/sql`` runs their queries."""


@pytest.fixture
def promtool() -> str:
    path = shutil.which("promtool") or shutil.which("promtool", path=ROOT / ".venv/bin")
    assert path, "Run scripts/require.sh promtool."
    return path


@pytest.mark.promtool
def test_alerts_fire_when_they_should(promtool: str) -> None:
    subprocess.run([promtool, "test", "rules", Path(__file__).with_name("alert_cases.yml")], check=True)


@pytest.mark.promtool
def test_promtool_accepts_the_configuration_the_alerts_and_the_panels(promtool: str, tmp_path: Path) -> None:
    rules = [{"record": f"panel_{panel['id']}", "expr": panel["targets"][0]["expr"]} for panel in PANELS]
    panel_rules = tmp_path / "panels.yml"
    panel_rules.write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": rules}]}), encoding="utf-8")

    subprocess.run([promtool, "check", "rules", "--lint-fatal", FOLDER / "alerts.yml", panel_rules], check=True)
    subprocess.run([promtool, "check", "config", FOLDER / "prometheus.yml"], check=True)


def test_probe_alert_selects_the_job_that_probes_the_server() -> None:
    jobs = yaml.safe_load((FOLDER / "prometheus.yml").read_text(encoding="utf-8"))["scrape_configs"]
    [probe] = [job for job in jobs if job.get("metrics_path") == "/probe"]
    assert set(_MATCHER.findall(PROBE_RULE["expr"])) == {("job", probe["job_name"])}


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule is not PROBE_RULE], ids=lambda rule: rule["alert"])
def test_alert_uses_existing_series_and_labels(rule: dict[str, Any]) -> None:
    check_expression(rule["expr"], set(_TEMPLATE.findall(" ".join(rule["annotations"].values()))))


@pytest.mark.parametrize("panel", PANELS, ids=lambda panel: panel["title"])
def test_panel_uses_existing_series_and_labels(panel: dict[str, Any]) -> None:
    [target] = panel["targets"]
    check_expression(target["expr"], set(re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))))


def check_expression(expression: str, template_labels: set[str]) -> None:
    assert set(re.findall(r'sync_state\{state!?="(\w+)"', expression)) <= set(get_args(SyncState))
    selected = _SELECTOR.findall(expression)
    assert selected, expression
    assert set(re.findall(r"apply_ledger_\w+", expression)) <= set(SERIES), expression
    first_series, _ = selected[0]
    if first_series not in _WORKER_SERIES:
        assert "max" in expression.partition(first_series)[0], "a second worker would double the result"
    labels: set[str] = set(_TARGET_LABELS)
    for name, matchers in selected:
        labels |= set(SERIES[name].labels)
        assert {label for label, _ in _MATCHER.findall(matchers)} <= set(SERIES[name].labels), name
    for grouped in _GROUPED.findall(expression):
        assert set(_IDENTIFIER.findall(grouped)) <= labels, expression
    group_labels = [set(_IDENTIFIER.findall(grouped)) for grouped in _GROUPED.findall(expression)]
    assert template_labels <= (set.union(*group_labels) if group_labels else labels), expression


def test_alerts_have_severity_summary_and_description() -> None:
    for rule in RULES:
        assert rule["labels"]["severity"] in ("warning", "critical"), rule["alert"]
        assert all(rule["annotations"][name].strip() for name in ("summary", "description")), rule["alert"]


def test_example_settings_load(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith((PREFIX, "INFRAHUB_"))]:
        monkeypatch.delenv(name)
    settings = load_settings(config=FOLDER / "apply-ledger.toml.example")
    assert [destination.url for destination in settings.destination] == ["https://infrahub.example.com"]
    assert settings.kafka.is_configured
    assert settings.checkpoint_events == 10_000


def test_commented_out_settings_exist() -> None:
    text = (FOLDER / "apply-ledger.toml.example").read_text(encoding="utf-8")
    nested_keys = {"aliases", "ca_file"}
    for key in re.findall(r"^# (\w+) = ", text, re.MULTILINE):
        assert key in nested_keys | set(Settings.model_fields), key


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_unit_command_is_valid(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    program, *arguments = shlex.split(_parse_unit(path)["Service"]["ExecStart"])
    assert Path(program).name == "apply-ledger"
    assert arguments[0] == "--config"
    assert main([*arguments, "--help"]) == ExitCode.DONE  # Options are parsed before help is shown.
    assert re.search(r"Usage: .* (work|serve) \[OPTIONS\]", capsys.readouterr().out)
    assert main([*arguments, "--no-such-option", "--help"]) == ExitCode.USAGE


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_unit_has_valid_environment_and_stops_gracefully(path: Path) -> None:
    service = _parse_unit(path)["Service"]
    names = {line.split("=", 1)[0] for line in service["Environment"].splitlines()}
    assert {name for name in names if name.startswith(PREFIX)} <= {f"{PREFIX}DSN_FILE"}
    assert service["KillSignal"] == "SIGTERM"
    if path.name == "apply-ledger.service":
        settings = load_settings(config=FOLDER / "apply-ledger.toml.example")
        assert float(service["TimeoutStopSec"]) > settings.writer.request_timeout + settings.writer.margin
        # Both units read these settings, and neither can read the other's folder in /run/credentials.
        assert str(settings.destination[0].token_file).startswith("/etc/apply-ledger/")


def test_unit_files_exist() -> None:
    assert {path.name for path in UNITS} == {"apply-ledger.service", "apply-ledger-serve.service"}


def _parse_unit(path: Path) -> Mapping[str, Mapping[str, str]]:
    """Parse a systemd unit. The values of a repeated key are joined by newlines."""

    class MultiDict(dict[str, Any]):
        def __setitem__(self, key: str, value: Any) -> None:
            if isinstance(value, list) and isinstance(self.get(key), list):
                value = [*self[key], *value]
            super().__setitem__(key, value)

    parser = configparser.RawConfigParser(strict=False, dict_type=MultiDict, interpolation=None)
    parser.optionxform = str  # type: ignore[assignment,method-assign]  # Keep the case of keys.
    parser.read_string(path.read_text(encoding="utf-8"))
    return {section: dict(parser[section]) for section in parser.sections()}
