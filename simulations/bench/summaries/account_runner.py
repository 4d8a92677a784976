"""Write accounts as a node does, and measure how long a reader waits for them."""

import random
import statistics
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

import trio

from node.alerts.local_model.background import BackgroundCompletions
from node.alerts.local_model.driver import LocalModel
from node.alerts.summaries.accounts import Accounts
from node.alerts.summaries.local_writer import LocalWriter
from node.core.clock_and_ids import SystemClock
from orca.config import AiSection
from orca.errors import NotAvailableError
from orca.model.alert import AlertProse
from orca.model.incident_report import IncidentReport
from simulations.bench.report import Measurement


async def write_accounts(reports: Mapping[str, IncidentReport], file: Path | None) -> list[Measurement]:
    """Print each headline and its account, for a judge. Raises NotAvailableError if the model fails."""
    first_words_s: list[float] = []
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as cache:
        for name, report in reports.items():
            account, progress_s = await write_account(report, AiSection(model=str(file or "")), Path(cache))
            first_words_s += progress_s[:1]
            _print(name, report, account)
    if not first_words_s:
        return []

    rows = {"first words, median": statistics.median(first_words_s), "first words, slowest": max(first_words_s)}
    return [Measurement(bench="account", what=what, unit="s", result=took_s) for what, took_s in rows.items()]


async def write_account(report: IncidentReport, config: AiSection, cache: Path) -> tuple[AlertProse, list[float]]:
    """Return the account, and the times at which it grew. They include loading the model, as after an idle time."""
    model = LocalModel(config, SystemClock(), random.Random(1), cache_dir=cache)
    completions = BackgroundCompletions(model)
    accounts = Accounts(LocalWriter(model, completions), tuple)

    began = time.perf_counter()
    progress_s: list[float] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(model.run)
        nursery.start_soon(completions.run)
        account = await accounts.write(report, lambda _: progress_s.append(time.perf_counter() - began))
        nursery.cancel_scope.cancel()

    if account is None or model.unavailable_reason():
        raise NotAvailableError(model.unavailable_reason())
    if model.counts["unanswered",]:
        raise NotAvailableError(account.note)
    return account, progress_s


def _print(name: str, report: IncidentReport, account: AlertProse) -> None:
    lines = [f"## {name}", f"headline: {report.finding}"]
    lines += [f"selected: [{item.number}] {item.text}" for item in account.lines]
    for sentence in account.sentences:
        lines.append(f"sentence: {sentence.text}")
        lines += [f"    [{item.number}] {item.text}" for item in sentence.evidence]
    if account.note:
        lines.append(f"note: {account.note}")
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()
