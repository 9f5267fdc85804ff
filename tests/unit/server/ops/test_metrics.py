"""What pages, alerts and dashboards say of metrics is true."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from kvraft.api.reasons import Reason
from kvraft.gateway.metrics import METRICS as OF_GATEWAYS
from kvraft.metrics.table import Kind
from kvraft.push.metrics import METRICS as OF_PUSH_WORKERS
from kvraft.server.ops.metrics import METRICS as OF_NODES
from tests.docs.blocks import ROOT
from tools.codegen import metrics_page, monitoring_page

METRICS = [*OF_NODES, *OF_GATEWAYS, *OF_PUSH_WORKERS]
RULES = ROOT / "deploy" / "prometheus" / "kvraft.rules.yml"
CASES = RULES.with_name("kvraft.test.yml")
DASHBOARD = ROOT / "deploy" / "grafana" / "kvraft.json"
RUNBOOK = ROOT / "docs" / "operating" / "monitoring.md"
ALERTS = re.findall(r"^ +- alert: (\w+)$", RULES.read_text(), re.MULTILINE)


def test_the_page_of_metrics_is_current() -> None:
    assert metrics_page.PATH.read_text() == metrics_page.page(), "run `make docs`"


def test_the_page_of_alerts_and_alarms_is_current() -> None:
    assert monitoring_page.PATH.read_text() == monitoring_page.page(), "run `make docs`"


def test_metric_names_follow_prometheus_conventions() -> None:
    names = [metric.name for metric in METRICS]
    assert len(set(names)) == len(names)
    for metric in METRICS:
        assert re.fullmatch(r"kvraft_[a-z_]+", metric.name), metric.name
        assert metric.name.endswith("_total") == (metric.kind is Kind.COUNTER), metric.name
        assert re.fullmatch(r"[^|\n]+\.", metric.meaning), metric.name


@pytest.mark.parametrize("path", [RULES, CASES, DASHBOARD, RUNBOOK], ids=lambda path: path.name)
def test_every_referenced_metric_exists(path: Path) -> None:
    names = {metric.name for metric in METRICS}
    names |= {f"{metric.name}_bucket" for metric in METRICS if metric.kind is Kind.HISTOGRAM}
    used = set(re.findall(r"\bkvraft_[a-z_]+\b", path.read_text()))
    assert used
    assert used - names == set()


def test_alerts_reference_existing_reasons() -> None:
    (reasons,) = re.findall(r'reason=~"([A-Z_|]+)"', RULES.read_text())
    assert set(reasons.split("|")) - set(Reason.__members__) == set()


@pytest.mark.parametrize("alert", ALERTS)
def test_every_alert_has_a_test_case_and_a_runbook(alert: str) -> None:
    assert len(re.findall(rf"alertname: {alert}\n +exp_alerts", CASES.read_text())) >= 1
    (section,) = re.findall(
        rf"alert: {alert}\n(?:.+\n)+? +runbook: docs/operating/monitoring\.md#(\w+)\n", RULES.read_text()
    )
    headings = {heading.lower() for heading in re.findall(r"^### (\w+)$", RUNBOOK.read_text(), re.MULTILINE)}
    assert section in headings


def test_every_dashboard_panel_has_a_query() -> None:
    panels = [panel for panel in json.loads(DASHBOARD.read_text())["panels"] if panel["type"] != "row"]
    assert panels
    assert [panel["title"] for panel in panels if not panel["targets"]] == []


@pytest.mark.needs("prometheus")
def test_alert_rules_fire_when_due_and_not_before() -> None:
    ran = subprocess.run(
        ["promtool", "test", "rules", CASES.name],
        cwd=CASES.parent,
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr
