"""Alert text: templates filled only with the counts and names of a finding. No I/O."""

from collections.abc import Sequence

from node.alerts.finding_type import Finding
from node.monitoring.alert_rules import SPECS
from orca.model.units import format_duration


def facts_of(finding: Finding) -> tuple[str, ...]:
    """Return the established facts, most important first."""
    sentences = [_headline(finding)]
    if finding.exit_codes:
        codes = ", ".join(f"{code} ({_times(count)})" for code, count in finding.exit_codes)
        sentences.append(f"Exit codes: {codes}.")
    if finding.failed_runs > 1:
        sentences.append(f"At least {finding.failed_runs} runs have failed since the last success.")
    return tuple(sentences)


def _headline(finding: Finding) -> str:
    within = f" within {format_duration(finding.span_s)}" if finding.span_s and finding.count > 1 else ""
    return SPECS[finding.rule].headline.format(
        name=finding.name,
        times=_times(finding.count) + within,
        replicas="1 replica" if finding.replicas == 1 else f"{finding.replicas} replicas",
        where=", ".join(finding.nodes),
        runtime=finding.runtime,
        own_rule=finding.own_rule,
    )


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


def listed(names: Sequence[str], at_most: int = 3) -> str:
    """Return `a, b and c`, counting the names beyond `at_most`."""
    shown = [*names[:at_most], *([f"{len(names) - at_most} more"] if len(names) > at_most else [])]
    return " and ".join(filter(None, (", ".join(shown[:-1]), shown[-1])))


def without_marks(text: str) -> str:
    """Return `text` without the marks that delimit quotes and commands in a headline."""
    return text.translate(str.maketrans("`“”", '\'""'))
