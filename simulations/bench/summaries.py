"""Print a model's summaries of recorded incidents or nights for a judge, and measure their cost.

Record them with `--record DIR` of `simulations.bench.system.incidents`, or of its `nights`.
"""

import argparse
import random
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec
import psutil
import trio

from node.alerts.local_model.driver import LocalModel
from node.alerts.summaries.alert_facts import overview_of
from node.alerts.summaries.local_writer import LocalWriter
from node.alerts.summaries.status_note import StatusNote
from node.core.clock.real_clock import SystemClock
from orca.config import AiSection
from orca.errors import InvalidRequestError, OrcaError
from orca.model.alerts.views import AlertView
from simulations.bench.report import Measurement, print_progress, show


def recorded_facts(directory: Path) -> dict[str, tuple[str, ...]]:
    """Return the facts of each recording's first summary. Raises InvalidRequestError."""
    found = {}
    for file in sorted(directory.glob("*.json")):
        try:
            recording = msgspec.json.decode(file.read_bytes())
        except (OSError, msgspec.MsgspecError) as error:
            raise InvalidRequestError(f"cannot read the recording {file}: {error}") from error
        found[file.stem] = _facts_of(recording)
    if not found:
        raise InvalidRequestError(f"{directory} has no recordings; write them with the incident benchmark's --record")
    return found


def _facts_of(recording: Any) -> tuple[str, ...]:
    if "incident" not in recording:
        return tuple(recording["period_summary"]["overview"].get("facts", ()))
    return overview_of(msgspec.convert(recording["alerts"], tuple[AlertView, ...])).facts


async def summarize(recorded: Mapping[str, tuple[str, ...]], model: LocalModel) -> list[Measurement]:
    """Print the facts, the model's response and what is shown of it. Raises NotAvailableError if the model fails."""
    times_s: list[float] = []
    for name, facts in recorded.items():
        note = StatusNote(facts)
        began = time.perf_counter()
        response = await LocalWriter(model).write(note.prompt) if facts else ""
        times_s.append(time.perf_counter() - began)
        sys.stdout.write(
            f"## {name}\nfacts: {' '.join(facts)}\nresponse: {response}\nshown: {note.checked(response)}\n"
        )
        sys.stdout.flush()

    worker = psutil.Process(model.process_id)
    rows = (
        ("one summary, median", "s", statistics.median(times_s)),
        ("one summary, mean CPU time", "s", sum(worker.cpu_times()[:2]) / len(times_s)),
        ("memory of the model process", "MiB", worker.memory_info().rss / 2**20),
    )
    return [Measurement(bench="summaries", what=what, unit=unit, result=result) for what, unit, result in rows]


async def _run(directory: Path, config: AiSection) -> int:
    model = LocalModel(config, SystemClock(), random.Random(1))
    exit_code = 0
    async with trio.open_nursery() as nursery:
        nursery.start_soon(model.run)
        try:
            show(await summarize(recorded_facts(directory), model))
        except OrcaError as error:
            print_progress(error.message)
            exit_code = 2
        nursery.cancel_scope.cancel()
    return exit_code


def main(arguments: Sequence[str]) -> int:
    """Return 2 if the recordings or the model cannot be used."""
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.summaries", description=__doc__)
    parser.add_argument("recordings", type=Path, metavar="DIR")
    parser.add_argument("--model", type=Path, metavar="GGUF", help="default: the installed model")
    given = parser.parse_args(arguments)
    config = AiSection(model=str(given.model.absolute()) if given.model else "")
    return trio.run(_run, given.recordings, config)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
