"""Print a model's summaries of recorded incidents for a judge, and measure their cost.

Record the incidents with `python -m simulations.bench.system.incidents --record DIR`.
"""

import argparse
import random
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec
import psutil
import trio

from node.alerts.local_model.driver import LocalModel
from node.alerts.summaries.local_writer import LocalWriter
from node.alerts.summaries.summarizer import write_summary
from node.core.clock_and_ids import SystemClock
from orca.config import AiSection
from orca.errors import InvalidRequestError, OrcaError
from orca.model.incident_report import IncidentReport
from simulations.bench.report import Measurement, print_progress, show


class _Recording(msgspec.Struct):
    incident: str
    reports: tuple[IncidentReport, ...]


def recorded_reports(directory: Path) -> dict[str, IncidentReport]:
    """Return the report of each incident's first alert. Raises InvalidRequestError."""
    reports = {}
    for file in sorted(directory.glob("*.json")):
        try:
            recording = msgspec.json.decode(file.read_bytes(), type=_Recording)
        except (OSError, msgspec.MsgspecError) as error:
            raise InvalidRequestError(f"cannot read the recording {file}: {error}") from error
        if not recording.reports:
            raise InvalidRequestError(f"{file} has no report, because the incident raised no alert; record it again")
        reports[recording.incident] = recording.reports[0]
    if not reports:
        raise InvalidRequestError(f"{directory} has no recordings; write them with the incident benchmark's --record")
    return reports


async def summarize(reports: Mapping[str, IncidentReport], model: LocalModel) -> list[Measurement]:
    """Print each finding and its summary. Raises NotAvailableError if the model fails."""
    times_s: list[float] = []
    for name, report in reports.items():
        began = time.perf_counter()
        prose = await write_summary(LocalWriter(model), report)
        times_s.append(time.perf_counter() - began)
        sys.stdout.write(f"## {name}\nfinding: {report.finding}\nsummary: {prose.text or f'({prose.note})'}\n")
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
            show(await summarize(recorded_reports(directory), model))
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
