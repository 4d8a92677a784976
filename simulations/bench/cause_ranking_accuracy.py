"""Measure how often the right cause of an alert is ranked first: `python -m simulations.bench causes`.

Every incident in `simulations.bench.incidents` is ranked three ways: by the node's rules alone, with known error
messages in its output, and with a language model wherever the node would use one. The last needs the `ai` extra and
`orca model get`. The incidents are model-labelled. Goals: no unsupported statements, and a median of at most 5 s.
"""

import random
import re
import statistics
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec
import trio

from node.alerts.cause_ranking import model_choices, model_skip_reason, rank_by_keywords, rank_by_model
from node.alerts.local_model.driver import LocalModel
from node.alerts.log_analysis import informative_lines
from node.core.clock_and_ids import SystemClock
from node.core.redaction import quotable
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.model.alert import AlertView
from simulations.bench.incidents import SETS, Incident, alert_of, read_incidents
from simulations.bench.report import Measurement, print_progress, show

TIMEOUT_S: Final = 300.0
"""Longer than a node's timeout, so that every incident is counted."""
_QUOTED: Final = re.compile("“(.+?)”")


class Tally(msgspec.Struct):
    """The score of one ranking method on one incident set."""

    of: int = 0
    first: int = 0
    first_two: int = 0
    telling: int = 0
    unsupported: int = 0
    seconds: list[float] = []

    def add(self, incident: Incident, alert: AlertView, seconds: float) -> None:
        """Count one incident."""
        causes = [one.cause for one in alert.causes]
        self.of += 1
        self.first += causes[:1] == [incident.expected]
        self.first_two += incident.expected in causes[:2]
        self.telling += bool(incident.telling) and alert.output[:1] == (incident.telling,)
        self.unsupported += len(unsupported(incident, alert))
        self.seconds.append(seconds)


def unsupported(incident: Incident, alert: AlertView) -> tuple[str, ...]:
    """Return the lines and quotes in `alert` that do not appear in the incident's output."""
    printed = tuple(quotable(one) for one in incident.output)
    invented = [one for one in alert.output if one not in printed]
    said = [quote for one in alert.causes for quote in _QUOTED.findall(one.because)]
    return (*invented, *(one for one in said if not any(one in line.lower() for line in printed)))


def by_rules(incident: Incident) -> AlertView:
    """Rank causes without reading the output."""
    return alert_of(incident)


def with_known_messages(incident: Incident) -> AlertView:
    """Rank causes using known error messages in the output."""
    return rank_by_keywords(alert_of(incident), informative_lines(incident.output))


async def with_model(llama: LocalModel, incident: Incident) -> AlertView:
    """Rank causes as a node does when a model is available."""
    alert, lines = alert_of(incident), informative_lines(incident.output)
    if model_skip_reason(alert, lines):
        return rank_by_keywords(alert, lines)
    return rank_by_model(alert, lines, (await llama.ask(model_choices(lines))).scores)


def tally(incidents: Sequence[Incident], order: Callable[[Incident], AlertView]) -> Tally:
    """Score the ranking method `order` on `incidents`."""
    found = Tally()
    for one in incidents:
        began = time.perf_counter()
        alert = order(one)
        found.add(one, alert, time.perf_counter() - began)
    return found


async def _tally_model(incidents: Sequence[Incident]) -> Tally | None:
    llama, found = LocalModel(AiSection(), SystemClock(), random.Random(1), answer_s=TIMEOUT_S), Tally()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(llama.run)
        for one in incidents:
            began = time.perf_counter()
            try:
                alert = await with_model(llama, one)
            except NotAvailableError as error:
                print_progress(f"causes: {error.message}")
                nursery.cancel_scope.cancel()
                return None
            found.add(one, alert, time.perf_counter() - began)
        nursery.cancel_scope.cancel()
    return found


def main() -> list[Measurement]:
    """Measure accuracy in percent and duration for each set and method."""
    lines: list[Measurement] = []
    for name in SETS:
        incidents = read_incidents(name)
        ways = {"rules": tally(incidents, by_rules), "+ known messages": tally(incidents, with_known_messages)}
        asked = trio.run(partial(_tally_model, incidents))
        if asked is not None:
            ways["+ model"] = asked
        for way, found in ways.items():
            of = f"{name.replace('_', ' ')}, {way}"
            share = {"right cause first": found.first, "in the top two": found.first_two}
            lines += [
                Measurement(bench="causes", what=f"{of}: {what}", unit="%", result=100 * count / found.of)
                for what, count in share.items()
            ]
            if any(one.telling for one in incidents):
                told = 100 * found.telling / found.of
                lines.append(Measurement(bench="causes", what=f"{of}: most relevant line first", unit="%", result=told))
            lines += [
                Measurement(
                    bench="causes",
                    what=f"{of}: unsupported",
                    unit="sentences",
                    result=found.unsupported,
                    goal=0,
                    is_goal_of_ratio=False,
                ),
                Measurement(
                    bench="causes",
                    what=f"{of}: p50",
                    unit="s",
                    result=statistics.median(found.seconds),
                    goal=5,
                    is_goal_of_ratio=False,
                ),
            ]
    return lines


if __name__ == "__main__":
    show(main())
