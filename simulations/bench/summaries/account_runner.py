"""Write accounts as a node does, and measure the time to the first checked sentence."""

import random
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import trio

from node.alerts.local_model.driver import LocalModel
from node.alerts.summaries.accounts import Accounts
from node.alerts.summaries.local_writer import LocalWriter
from node.core.clock_and_ids import SystemClock
from orca.config import AiSection
from orca.errors import NotAvailableError
from simulations.bench.incidents import Incident
from simulations.bench.report import Measurement
from simulations.bench.summaries.account_cases import names_of, report_of


async def write_accounts(incidents: Sequence[Incident], file: Path | None) -> list[Measurement]:
    """Print each account with its evidence, for a judge. Raises NotAvailableError if the model fails."""
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as cache:
        first, *later = [await _write(one, AiSection(model=str(file or "")), Path(cache)) for one in incidents]
    rows = [
        ("first words of a node's first account ever", first),
        ("first words of a later account, slowest", max(filter(None, later), default=None)),
    ]
    return [Measurement(bench="account", what=what, unit="s", result=took_s) for what, took_s in rows if took_s]


async def _write(incident: Incident, config: AiSection, cache: Path) -> float | None:
    """Return the time to the first sentence, if there is one. It includes loading the model, as after an idle time."""
    model = LocalModel(config, SystemClock(), random.Random(1), cache_dir=cache)
    accounts = Accounts(LocalWriter(model), lambda: names_of(incident))
    report, began = report_of(incident), time.perf_counter()
    times: list[float] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(model.run)
        account = await accounts.write(report, lambda _: times.append(time.perf_counter() - began))
        nursery.cancel_scope.cancel()
    if account is None or not model.counts["answered",]:
        raise NotAvailableError(model.unavailable_reason() if account is None else account.note)
    lines = [f"## {incident.name} ({incident.cause})"]
    for sentence in account.sentences:
        lines += [sentence.text, *(f"    [{one.number}] {one.text}" for one in sentence.evidence)]
    lines += filter(None, ("The cause is unknown." if account.is_cause_unknown else "", account.note))
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()
    return times[0] if times else None
