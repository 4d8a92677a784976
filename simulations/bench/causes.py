"""How often the right cause of an alert comes first: `python -m simulations.bench causes`.

Every incident of `simulations.bench.incidents` goes through the node's own rules, then its output is looked at for
known words, then a language model is asked where the node would ask one; the last needs the extra `ai` and
`orca model get`.

What it came to: of 59 incidents whose programs were really made to fail, rules alone had the right cause first in 5,
with the words of the output in all, and so in the 31 that were held out; whoever wrote the list of words knew what such
programs say. Of 24 programs that say it in words of their own, known words found 3. SmolLM2 (135 million parameters)
found 15, and 18 in its first two; of the half that was held out 7, and 9. A guess takes 2.5 s of one core. Asked only
which cause the line names, and not also which cause would have it said, it found 8, of the held out half 3. Its sibling
with 360 million parameters took three times as long and found 7 of the half that was looked at, not 8. So a model is
worth something where words fail, and what it says is shown as the guess that it is. Whole sentences as answers were
right less often, and so were examples before the question and embeddings of the same model; which line tells most,
words know better. Of 8 incidents of nodes, which print nothing, the rules have the cause first in 7 and second in one;
none of them was held out, and one taught the rules about inodes.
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

from node.alerts.evidence import quotable
from node.alerts.output import read_output
from node.alerts.ranking import ask_causes, by_model, by_words, why_not_asked
from node.llama.driver import Llama
from node.sources import SystemClock
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.model.alert import AlertView
from simulations.bench.incidents import SETS, Incident, alert_of, read_incidents
from simulations.bench.report import Line, say, show

PATIENCE_S: Final = 300.0
"""A node gives up sooner; here every incident counts."""
_QUOTED: Final = re.compile("“(.+?)”")


class Tally(msgspec.Struct):
    """How one way to order causes did on one set."""

    of: int = 0
    first: int = 0
    first_two: int = 0
    telling: int = 0
    unsupported: int = 0
    seconds: list[float] = []

    def add(self, incident: Incident, alert: AlertView, seconds: float) -> None:
        """One more incident."""
        causes = [one.cause for one in alert.causes]
        self.of += 1
        self.first += causes[:1] == [incident.expected]
        self.first_two += incident.expected in causes[:2]
        self.telling += bool(incident.telling) and alert.output[:1] == (incident.telling,)
        self.unsupported += len(unsupported(incident, alert))
        self.seconds.append(seconds)


def unsupported(incident: Incident, alert: AlertView) -> tuple[str, ...]:
    """What `alert` says and its incident does not: quotes of what nobody printed, words that no line has."""
    printed = tuple(quotable(one) for one in incident.output)
    invented = [one for one in alert.output if one not in printed]
    said = [quote for one in alert.causes for quote in _QUOTED.findall(one.because)]
    return (*invented, *(one for one in said if not any(one in line.lower() for line in printed)))


def by_rules(incident: Incident) -> AlertView:
    """Without the output."""
    return alert_of(incident)


def with_words(incident: Incident) -> AlertView:
    """With the words of the output."""
    return by_words(alert_of(incident), read_output(incident.output))


async def with_model(llama: Llama, incident: Incident) -> AlertView:
    """As the node does it when a model may be asked."""
    alert, lines = alert_of(incident), read_output(incident.output)
    if why_not_asked(alert, lines):
        return by_words(alert, lines)
    return by_model(alert, lines, (await llama.ask(ask_causes(lines))).scores)


def tally(incidents: Sequence[Incident], order: Callable[[Incident], AlertView]) -> Tally:
    """All of `incidents`, ordered by `order`."""
    found = Tally()
    for one in incidents:
        began = time.perf_counter()
        alert = order(one)
        found.add(one, alert, time.perf_counter() - began)
    return found


async def _tally_model(incidents: Sequence[Incident]) -> Tally | None:
    llama, found = Llama(AiSection(), SystemClock(), random.Random(1), answer_s=PATIENCE_S), Tally()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(llama.run)
        for one in incidents:
            began = time.perf_counter()
            try:
                alert = await with_model(llama, one)
            except NotAvailableError as error:
                say(f"causes: {error.message}")
                nursery.cancel_scope.cancel()
                return None
            found.add(one, alert, time.perf_counter() - began)
        nursery.cancel_scope.cancel()
    return found


def main() -> list[Line]:
    """Of each set and way: shares in percent, and how long it took."""
    lines: list[Line] = []
    for name in SETS:
        incidents = read_incidents(name)
        ways = {"rules": tally(incidents, by_rules), "+ words": tally(incidents, with_words)}
        asked = trio.run(partial(_tally_model, incidents))
        if asked is not None:
            ways["+ model"] = asked
        for way, found in ways.items():
            of = f"{name.replace('_', ' ')}, {way}"
            share = {"the right cause first": found.first, "in the first two": found.first_two}
            lines += [
                Line(bench="causes", what=f"{of}: {what}", unit="%", result=100 * count / found.of)
                for what, count in share.items()
            ]
            if any(one.telling for one in incidents):
                told = 100 * found.telling / found.of
                lines.append(Line(bench="causes", what=f"{of}: the telling line first", unit="%", result=told))
            lines += [
                Line(bench="causes", what=f"{of}: unsupported", unit="sentences", result=found.unsupported, goal=0,
                     is_goal_of_ratio=False),
                Line(bench="causes", what=f"{of}: p50", unit="s", result=statistics.median(found.seconds), goal=5,
                     is_goal_of_ratio=False),
            ]  # fmt: skip
    return lines


if __name__ == "__main__":
    show(main())
