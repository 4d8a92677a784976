"""Measure the cost of an alert summary: `python -m simulations.bench model`. Needs the `ai` extra and a model.

Summarizes the recorded incidents as a node does. The peer is llama-cpp-python's own completion of the same prompts,
with its defaults and without a grammar.
"""

import random
import statistics
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import psutil
import trio

from node.alerts.diagnosis.summary_parts import alert_brief
from node.alerts.local_model.driver import LocalModel
from node.alerts.summaries.brief import Brief
from node.alerts.summaries.model_summary import checked_summary, summary_request
from node.core.clock_and_ids import SystemClock
from orca.config import AiSection
from simulations.bench.incidents import diagnosed_alert, diagnosis_of, read_incidents
from simulations.bench.report import Measurement, print_progress, show

TIMEOUT_S: Final = 240.0
GOAL_S: Final = 15.0
GOAL_MIB: Final = 2048.0
PEER_RUNS: Final = 5


def _model(cache_dir: Path | None = None) -> LocalModel:
    return LocalModel(AiSection(), SystemClock(), random.Random(1), cache_dir=cache_dir)


async def _summarize(briefs: Sequence[Brief], cache_dir: Path) -> tuple[list[float], int, float]:
    """Start a model process; return the time of each summary, how many passed the check, and its memory in MiB."""
    model, seconds, accepted = _model(cache_dir), [], 0
    async with trio.open_nursery() as nursery:
        nursery.start_soon(model.run)
        for brief in briefs:
            began = time.perf_counter()
            answer = await model.complete(summary_request(brief), TIMEOUT_S)
            seconds.append(time.perf_counter() - began)
            text = checked_summary(brief, answer.text)
            accepted += bool(text)
            print_progress(text or f"rejected: {answer.text.strip()}")
        memory = psutil.Process(model.process_id).memory_info().rss / 2**20
        nursery.cancel_scope.cancel()
    return seconds, accepted, memory


def _peer(briefs: Sequence[Brief]) -> tuple[list[float], float]:
    import llama_cpp

    threads, seconds = psutil.cpu_count(), []
    began = time.perf_counter()
    peer = llama_cpp.Llama(str(_model().model()), n_ctx=1280, n_threads=threads, verbose=False)
    for request in map(summary_request, briefs):
        peer.create_completion(request.prefix + request.prompt, max_tokens=request.tokens_max, temperature=0, stop="\n")
        seconds.append(time.perf_counter() - began)
        began = time.perf_counter()
    return seconds, psutil.Process().memory_info().rss / 2**20


def main() -> list[Measurement]:
    """Run all measurements."""
    briefs = [alert_brief(diagnosed_alert(one), diagnosis_of(one)) for one in read_incidents("recorded")]
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as directory:
        (first,), _, _ = trio.run(_summarize, briefs[:1], Path(directory))
        seconds, accepted, memory = trio.run(_summarize, briefs, Path(directory))
    peer_seconds, peer_memory = _peer(briefs[:PEER_RUNS])
    rows = (
        ("first summary ever", "s", first, peer_seconds[0], GOAL_S),
        ("first summary after the process stopped", "s", seconds[0], peer_seconds[0], GOAL_S),
        ("later summary, p50", "s", statistics.median(seconds[1:]), statistics.median(peer_seconds[1:]), GOAL_S),
        ("later summary, slowest", "s", max(seconds[1:]), None, GOAL_S),
        ("memory of the model process", "MiB", memory, peer_memory, GOAL_MIB),
        ("summaries that pass the check", "%", 100 * accepted / len(briefs), None, None),
    )
    return [
        Measurement(
            bench="model",
            what=what,
            unit=unit,
            result=result,
            limit=peer,
            limit_name="" if peer is None else "(llama-cpp-python directly)",
            goal=goal,
            is_goal_of_ratio=False,
        )
        for what, unit, result, peer, goal in rows
    ]


if __name__ == "__main__":
    show(main())
