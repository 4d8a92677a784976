"""Files of alert rules: amounts by their unit, and each fault by its line."""

import pytest

from orca.errors import InvalidSpecError
from orca.model.alerts.custom_rules import METRICS
from orca.model.events import Severity
from orca.model.ids import ProjectName, ServiceId
from orca.specs.alert_file import load_alert_rules

GOOD = """
[[alert]]
name = "web-is-busy"
metric = "cpu_milli"
above = 0.9
for = "5m"
service = "web"
severity = "error"
message = "scale it: orca scale web=5"

[[alert]]
name = "shop-memory"
metric = "memory_bytes"
above = "512Mi"
clear = "400Mi"
project = "shop"

[[alert]]
name = "disk"
metric = "disk_free_share"
below = "20%"
node = "alpha"
"""


def test_rule_has_metric_threshold_duration_and_scope() -> None:
    busy, memory, disk = load_alert_rules(GOOD, "rules.toml")
    assert (busy.limit, busy.clear, busy.hold_s, busy.severity) == (900, 810, 300, Severity.ERROR)
    assert (busy.service, busy.message) == (ServiceId("default/web"), "scale it: orca scale web=5")
    assert (memory.limit, memory.clear, memory.project) == (2**29, 400 * 2**20, ProjectName("shop"))
    assert (disk.is_low, disk.limit, disk.node) == (True, 0.2, "alpha")
    assert disk.clear == pytest.approx(0.2222, abs=0.001)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("metric = 'cpu'\nabove = 1", r"rules.toml:4: alert\[0\].metric: unknown metric 'cpu'"),
        ("metric = 'cpu_milli'\nabove = 1\nbelow = 2", "below"),
        ("metric = 'cpu_milli'", "no threshold"),
        ("metric = 'error_share'\nabove = 5", "rules.toml:5: .*not a fraction"),
        ("metric = 'cpu_milli'\nabove = 1\nclear = 2", "wrong side"),
        ("metric = 'cpu_milli'\nabove = 1\nseverity = 'info'", "severity"),
        ("metric = 'cpu_milli'\nabove = 1\nfor = '3d'", "out of range"),
        ("metric = 'disk_free_share'\nbelow = 0.1\nservice = 'web'", "node metric"),
        ("metric = 'cpu_milli'\nabove = 1\nwhen = 3", "when"),
        ("metric = 'cpu_milli'\nabove = 1\n[[alert]]\nname = 'x'\nmetric = 'cpu_milli'\nabove = 2", "duplicate rule"),
    ],
)
def test_errors_are_reported_by_file_and_line(line: str, words: str) -> None:
    with pytest.raises(InvalidSpecError, match=words):
        load_alert_rules(f"\n[[alert]]\nname = 'x'\n{line}\n", "rules.toml")


def test_empty_file_has_no_rules_and_invalid_toml_is_rejected() -> None:
    assert load_alert_rules("# none any more\n", "rules.toml") == ()
    with pytest.raises(InvalidSpecError, match="invalid TOML"):
        load_alert_rules("[[alert", "rules.toml")


def test_every_metric_takes_a_limit_in_its_own_unit() -> None:
    for metric in METRICS:
        (rule,) = load_alert_rules(f"[[alert]]\nname = 'x'\nmetric = '{metric}'\nabove = 1\n", "rules.toml")
        assert rule.limit in {1, 1000}
