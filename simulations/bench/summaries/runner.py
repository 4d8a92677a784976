"""Summarize diagnosed alerts as a node does, or by a fixed rule, and measure the cost."""

import random
import statistics
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec
import psutil
import trio

from node.alerts.local_model.background import TIMEOUT_S, BackgroundCompletions
from node.alerts.local_model.driver import LocalModel
from node.alerts.summaries.decisive_line import candidate_lines, with_line
from node.alerts.summaries.summarizer import Summarizer
from node.core.clock_and_ids import SystemClock
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.model.alert import AlertView
from simulations.bench.report import Measurement, print_progress


class Case(msgspec.Struct, frozen=True, kw_only=True):
    """An incident's diagnosed alert, and what really happened."""

    name: str
    truth: str
    alert: AlertView

    @property
    def template(self) -> str:
        """The summary without a model."""
        assert self.alert.summary is not None, "a diagnosed alert has a template"
        return self.alert.summary.text


class Written(msgspec.Struct, frozen=True, kw_only=True):
    """A summary and its cost, which is zero if the model was not asked."""

    name: str
    text: str
    requests: int = 0
    wall_s: float = 0.0
    cpu_s: float = 0.0
    memory_mib: float = 0.0


def by_rule(case: Case) -> Written:
    """The control: of the lines that the model would be offered, the best-ranked one that is not yet quoted."""
    texts = (with_line(case.template, case.alert.subject, one) for one in candidate_lines(case.alert, case.template))
    return Written(name=case.name, text=next((one for one in texts if one != case.template), case.template))


async def by_model(cases: Sequence[Case], file: Path | None) -> list[Written]:
    """Summarize with this or the installed model. Raises NotAvailableError, so that no failure counts as a tie."""
    found: list[Written] = []
    problem = ""
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as cache:
        model = LocalModel(AiSection(model=str(file or "")), SystemClock(), random.Random(1), cache_dir=Path(cache))
        completions = BackgroundCompletions(model)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(model.run)
            nursery.start_soon(completions.run)
            for case in cases:
                summarizer, began, requests = Summarizer(completions), time.perf_counter(), model.counts.total()
                while (summary := summarizer.summary(case.alert)).is_pending:
                    await completions.done.wait(completions.done.count, TIMEOUT_S)
                if model.unavailable_reason() or model.counts["unanswered",]:
                    problem = f"{case.name}: {summary.note or model.unavailable_reason() or 'a request failed'}"
                    break
                written = Written(name=case.name, text=summary.text)
                if model.counts.total() > requests:
                    worker = psutil.Process(model.process_id)
                    written = msgspec.structs.replace(
                        written,
                        requests=model.counts.total() - requests,
                        wall_s=time.perf_counter() - began,
                        cpu_s=sum(worker.cpu_times()[:2]) - sum(one.cpu_s for one in found),
                        memory_mib=worker.memory_info().rss / 2**20,
                    )
                found.append(written)
                print_progress(f"{case.name}:{written.text.removeprefix(case.template) or ' (template)'}")
            nursery.cancel_scope.cancel()
    if problem:
        raise NotAvailableError(problem)
    return found


def cost_of(written: Sequence[Written]) -> list[Measurement]:
    """Return the cost of the summaries for which the model was asked."""
    asked = [one for one in written if one.requests]
    if not asked:
        return []
    rows = (
        ("first summary ever", "s", asked[0].wall_s),
        ("first summary ever, CPU time", "s", asked[0].cpu_s),
        ("one log line, p50", "s", statistics.median(one.wall_s / one.requests for one in asked)),
        ("one log line, CPU time, p50", "s", statistics.median(one.cpu_s / one.requests for one in asked)),
        ("memory of the model process", "MiB", max(one.memory_mib for one in asked)),
    )
    return [Measurement(bench="model", what=what, unit=unit, result=result) for what, unit, result in rows]
