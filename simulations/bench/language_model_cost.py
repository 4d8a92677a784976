"""Measure the cost of a node's language model: `python -m simulations.bench model`. Needs the `ai` extra and a model.

Measures the time to rank an alert's causes, event loop delay during inference, the memory of the model process and of a
real node that has used it, and prompt processing speed against llama.cpp called directly in this process.
"""

import hashlib
import random
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

import psutil
import trio

from node.alerts.cause_ranking import model_choices
from node.alerts.local_model.driver import LocalModel
from node.alerts.local_model.messages import Choice
from node.alerts.log_analysis import informative_lines
from node.core.clock_and_ids import SystemClock
from orca.config import AiSection
from orca.model.ids import BlobDigest, ServiceName
from orca.model.spec import ServiceSpec, WasmModule
from simulations.bench.docker_sandbox import until
from simulations.bench.incidents import read_incidents
from simulations.bench.node_process import running_node
from simulations.bench.report import Measurement, show

TICK_S: Final = 0.005
LOOK_S: Final = 5.0
TIMEOUT_S: Final = 300.0
"""Longer than a node's timeout, so that a busy host still produces results."""
READ_TOKENS: Final = 400
_COMPLAINS: Final = rb"""(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\10\00\00\00\19") (data (i32.const 16) "nobody home at the depot\n")
  (func (export "_start")
    (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 8))) (call $exit (i32.const 1))))"""


async def _loop_delay_s(seconds: float) -> float:
    """Return the p99 overshoot of a 5 ms sleep, in seconds."""
    late = []
    ends_at = trio.current_time() + seconds
    while (began := time.perf_counter()) and trio.current_time() < ends_at:
        await trio.sleep(TICK_S)
        late.append(time.perf_counter() - began - TICK_S)
    return sorted(late)[int(0.99 * len(late))]


async def _timed(what: Callable[[], Awaitable[Any]]) -> tuple[float, Any]:
    began = time.perf_counter()
    found = await what()
    return time.perf_counter() - began, found


async def _keep_busy(llama: LocalModel) -> None:
    number = 0
    while True:
        number += 1
        await llama.ask([Choice(context=f"{number} " + "and another one " * 60, endings=(" is", " was"))])


async def _measure() -> list[Measurement]:
    llama = LocalModel(AiSection(), SystemClock(), random.Random(1), answer_s=TIMEOUT_S)
    incidents = read_incidents("own_words")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(llama.run)
        guesses = []
        for one in incidents:
            lines = informative_lines(one.output)
            guesses.append((await _timed(lambda lines=lines: llama.ask(model_choices(lines))))[0])  # type: ignore[misc]
        text = "the quick brown fox jumps over the lazy dog " * (READ_TOKENS // 9)
        spent, answer = await _timed(lambda: llama.ask([Choice(context=text, endings=(" and",))]))
        assert llama.process_id is not None, "the model process has just responded"
        memory = psutil.Process(llama.process_id).memory_info().rss
        alone = await _loop_delay_s(LOOK_S)
        async with trio.open_nursery() as busy:
            busy.start_soon(_keep_busy, llama)
            beside = await _loop_delay_s(LOOK_S)
            busy.cancel_scope.cancel()
        nursery.cancel_scope.cancel()
    bare = _bare_tokens_s(text)
    return [
        Measurement(
            bench="model",
            what="first ranking, including process start",
            unit="s",
            result=guesses[0],
            goal=5,
            is_goal_of_ratio=False,
        ),
        Measurement(
            bench="model",
            what="ranking, p50",
            unit="s",
            result=sorted(guesses)[len(guesses) // 2],
            goal=5,
            is_goal_of_ratio=False,
        ),
        Measurement(
            bench="model",
            what="loop delay in inference, p99",
            unit="ms",
            result=beside * 1000,
            limit=alone * 1000,
            limit_name="(without)",
            goal=2,
        ),
        Measurement(bench="model", what="memory of the model process", unit="MiB", result=memory / 2**20),
        Measurement(
            bench="model",
            what="time per token",
            unit="ms",
            result=1000 * spent / answer.tokens,
            limit=1000 / bare,
            limit_name="(llama.cpp directly)",
            goal=1 / 0.9,
        ),
    ]


def _bare_tokens_s(text: str) -> float:
    import llama_cpp

    path = str(LocalModel(AiSection(), SystemClock(), random.Random(1)).model())
    bare = llama_cpp.Llama(path, n_ctx=1024, n_batch=256, n_threads=1, n_threads_batch=1, verbose=False)
    tokens = bare.tokenize(text.encode())
    began = time.perf_counter()
    bare.eval(tokens)
    return len(tokens) / (time.perf_counter() - began)


def _node_memory() -> Measurement:
    """Measure the memory of a node with a crash loop before and after a ranking, and report which method ranked it."""
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as made, running_node(Path(made), "--no-docker") as node:
        module = BlobDigest("sha256:" + hashlib.sha256(_COMPLAINS).hexdigest())
        node.call("PUT", f"/v1/blobs/{module}", _COMPLAINS, "application/octet-stream")
        node.deploy(ServiceSpec(name=ServiceName("web"), source=WasmModule(module=module)))
        until(lambda: "crash-loop:" in str(node.call("GET", "/v1/alerts")), "the crash loop alert fires", pause_s=0.5)
        before = psutil.Process(node.pid).memory_info().rss
        alert = node.call("GET", "/v1/alerts/causes?alert=crash-loop:default/web&model=true")["alert"]
        after = psutil.Process(node.pid).memory_info().rss
    what = f"memory of the node, causes ranked by {alert['ranking']['by']}"
    return Measurement(
        bench="model", what=what, unit="MiB", result=after / 2**20, limit=before / 2**20, limit_name="(before)"
    )


def main() -> list[Measurement]:
    """Run all measurements."""
    return [*trio.run(_measure), _node_memory()]


if __name__ == "__main__":
    show(main())
