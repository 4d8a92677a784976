"""Measure the cost of time series: `python -m simulations.bench.timeseries`.

A node with 10,000 series records them and checks their thresholds every second, and packs and writes them once a
minute. The baseline is an empty loop over 10,000 values. Goal: at most 5% of a core.
"""

import gc
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from node.monitoring.alert_rules import THRESHOLD_RULES
from node.monitoring.timeseries.aggregation import Minute, Recorder
from node.monitoring.timeseries.series_names import replica_subject
from node.monitoring.timeseries.store import SeriesStore
from node.monitoring.timeseries.thresholds import ThresholdMonitor
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from orca.model.ids import AllocationId, ServiceId
from orca.model.units import Instant
from simulations.bench.report import Measurement, print_progress, show

SERIES: Final = 10_000
SECONDS: Final = 120
GOAL_PERCENT: Final = 5.0
BAD: Final = 100
"""Number of series that breach their threshold, for periods both shorter and longer than the hold time."""
_EACH: Final = SERIES // len(THRESHOLD_RULES)


def _subjects() -> list[str]:
    return [
        replica_subject(ServiceId(f"default/s{number % 100}"), number, AllocationId(f"{number:012d}"))
        for number in range(_EACH)
    ]


def _normal_value(figure: str) -> float:
    rule = next(one for one in THRESHOLD_RULES if one.figure == figure)
    return rule.clear * (2 if rule.is_low else 0.5)


def _values(subjects: list[str], second: int) -> dict[str, dict[str, float]]:
    """Return the values at `second`. A few series breach their threshold for 90 s out of 100."""
    watched = {rule.figure: dict.fromkeys(subjects, _normal_value(rule.figure)) for rule in THRESHOLD_RULES}
    for number in range(BAD):
        rule = THRESHOLD_RULES[number % len(THRESHOLD_RULES)]
        if (second + number) % 100 < 90:
            watched[rule.figure][subjects[number]] = rule.warn
    return watched


def _measure_checks() -> tuple[float, float, int]:
    """Return the CPU time per second of all threshold checks and of the empty loop, and the number of changes."""
    subjects, watch = _subjects(), ThresholdMonitor()
    spent = bare = 0.0
    told = 0
    for second in range(SECONDS):
        watched = _values(subjects, second)
        began = time.process_time()
        told += len(watch.step(watched, Instant(float(second))))
        ended = time.process_time()
        for values in watched.values():
            for _, _ in values.items():
                pass
        bare += time.process_time() - ended
        spent += ended - began
    return spent / SECONDS, bare / SECONDS, told


def _measure_recording() -> tuple[float, Minute]:
    """Return the CPU time per second to record 10,000 values, and the recorded minute."""
    recorder = Recorder()
    flat = {f"memory_bytes {subject} {number}": 1.5e8 for number in range(10) for subject in _subjects()}
    spent = 0.0
    for second in range(60):
        flat = {name: value + 4096.0 for name, value in flat.items()}
        began = time.process_time()
        recorder.record(second, flat)
        spent += time.process_time() - began
    found = recorder.minute()
    assert found is not None
    return spent / 60, found


def _measure_write(minute: Minute) -> float:
    """Return the CPU time to pack and write one minute."""
    with (
        tempfile.TemporaryDirectory(prefix="orca-bench-") as made,
        DataDirectory.open(Path(made) / "data") as directory,
        Environment.open(directory) as environment,
    ):
        store = SeriesStore(environment)
        began = time.process_time()
        store.write(minute)
        return time.process_time() - began


def _resident_mb() -> float:
    lines = Path("/proc/self/status").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith("VmRSS"))


def _memory() -> float:
    """Return the memory that one minute of 10,000 series uses, measured in a new process."""
    code = "from simulations.bench import timeseries; print(timeseries.resident())"
    return float(subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout)


def resident() -> float:
    """Record one minute and return this process's growth in MB."""
    gc.collect()
    before = _resident_mb()
    _, minute = _measure_recording()
    assert minute.series
    gc.collect()
    return _resident_mb() - before


def main() -> list[Measurement]:
    """Measure checking, recording, writing and memory."""
    looked_s, bare_s, told = _measure_checks()
    print_progress(f"figures: {told} threshold changes reported")
    noted_s, minute = _measure_recording()
    written_s = _measure_write(minute)
    whole_percent = (looked_s + noted_s + written_s / 60) * 100
    return [
        Measurement(bench="figures", what=f"check {SERIES:,} series every second", unit="% of a core",
             result=looked_s * 100, limit=bare_s * 100, limit_name="(empty loop)", goal=GOAL_PERCENT,
             is_goal_of_ratio=False),
        Measurement(bench="figures", what="also record, pack and write them", unit="% of a core", result=whole_percent,
             goal=GOAL_PERCENT, is_goal_of_ratio=False),
        Measurement(bench="figures", what="write one minute, in a thread", unit="ms", result=written_s * 1000),
        Measurement(bench="figures", what="hold one minute in memory", unit="MB", result=_memory()),
    ]  # fmt: skip


if __name__ == "__main__":
    show(main())
