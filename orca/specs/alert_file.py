"""Parse alert rule files (`[[alert]]` tables) as strictly as service files. No I/O."""

from collections.abc import Callable
from typing import Final

from orca.model.alerts.custom_rules import METRICS, RULES_MAX, OwnRule, Unit, fault_of, metric_fault
from orca.model.events import Severity
from orca.model.ids import DEFAULT_PROJECT, ProjectName, ServiceId
from orca.specs.error_collector import Findings, shown, to_error
from orca.specs.toml_parser import parse_toml
from orca.specs.typed_cursor import Item, Section, suggestion

_KEYS: Final = (
    *("name", "metric", "above", "below", "clear", "for", "resolve_after", "severity", "message"),
    *("service", "project", "node"),
)
_EXAMPLE: Final = "[[alert]] with name, metric, and above or below"
_CLEAR_SHARE: Final = 0.9
"""Default `clear` level as a fraction of the threshold."""


def load_alert_rules(text: str, filename: str) -> tuple[OwnRule, ...]:
    """Parse the rules in `text`, which may have none. Raises InvalidSpecError with every problem."""
    findings = Findings(filename)
    root = parse_toml(text, findings)
    rules: list[OwnRule] = []
    if root is not None:
        given = Section(Item(root, "", findings), ("alert",)).get("alert")
        items = [] if given is None else given.items()
        if len(items) > RULES_MAX and given is not None:
            given.refuse(f"too many rules: {len(items)}", f"at most {RULES_MAX}")
            items = []
        seen: dict[str, int] = {}
        for number, item in enumerate(items):
            rule = _rule(item, number)
            if rule.name in seen:
                item.refuse(
                    f"duplicate rule {shown(rule.name)}, first defined on line {seen[rule.name]}", "unique names"
                )
            seen.setdefault(rule.name, item.line)
            rules.append(rule)
    if findings.problems:
        raise to_error([findings], "nothing was changed")
    return tuple(rules)


def _rule(item: Item, number: int) -> OwnRule:
    """Read one table, recording problems and substituting defaults."""
    section = Section(item, _KEYS)
    if not section.has("name"):
        item.refuse("the rule has no name", 'name = "web-is-busy"')
    metric = section.read("metric", Item.filled_text, "")
    if metric not in METRICS:
        entry = section.get("metric")
        message = "the rule has no metric" if entry is None else f"unknown metric {shown(metric)}"
        (entry or item).refuse(message + suggestion(metric, METRICS), ", ".join(METRICS))
    side = section.exclusive("above", "below")
    if side is None:
        item.refuse("the rule has no threshold", "above = 0.9, or below = 0.1")
    parse = _amount(METRICS[metric].unit if metric in METRICS else Unit.NUMBER)
    limit = None if side is None else parse(side)
    is_low = side is not None and side is section.get("below")
    usual = 0.0 if limit is None else limit / _CLEAR_SHARE if is_low else limit * _CLEAR_SHARE
    rule = OwnRule(
        name=section.read("name", Item.text, f"rule-{number}"),
        metric=metric,
        limit=limit or 0.0,
        clear=section.read("clear", parse, usual),
        is_low=is_low,
        hold_s=section.read("for", Item.duration, 60.0),
        calm_s=section.read("resolve_after", Item.duration, 60.0),
        severity=section.read(
            "severity", lambda one: one.choice({"warning": Severity.WARNING, "error": Severity.ERROR}), Severity.WARNING
        ),
        message=section.read("message", Item.text, ""),
        service=section.read("service", _service, None),
        project=ProjectName(project) if (project := section.read("project", Item.filled_text, "")) else None,
        node=section.read("node", Item.filled_text, ""),
    )
    if limit is not None and metric in METRICS:
        message, allowed = fault_of(rule)
        if not message:
            message, allowed = metric_fault(rule)
        if message:
            item.refuse(message, allowed)
    return rule


def _service(item: Item) -> ServiceId | None:
    text = item.filled_text()
    return None if text is None else ServiceId(text if "/" in text else f"{DEFAULT_PROJECT}/{text}")


def _amount(unit: Unit) -> Callable[[Item], float | None]:
    return {
        Unit.SHARE: _share,
        Unit.SECONDS: Item.duration,
        Unit.BYTES: Item.size,
        Unit.CORES: Item.cpu,
        Unit.NUMBER: _number,
    }[unit]


def _share(item: Item) -> float | None:
    """Read a fraction: `0.9` or `"90%"`."""
    value = item.node.value
    if isinstance(value, str) and value.removesuffix("%").strip().isdecimal() and value.endswith("%"):
        value = int(value.removesuffix("%")) / 100
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 <= value <= 1:
        item.refuse(f"{shown(str(value))} is not a fraction or percentage", '0 to 1, or "90%"')
        return None
    return float(value)


def _number(item: Item) -> float | None:
    value = item.node.value
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        item.refuse(f"{shown(str(value))} is not a number", "a number")
        return None
    return float(value)
