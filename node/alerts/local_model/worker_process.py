"""The model's worker process: `python -m node.alerts.local_model.worker_process`, with messages on stdin and stdout.

It exits when stdin closes, even during a request, so a killed node leaves no orphan.
"""

import contextlib
import os
import queue
import resource
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import psutil

from node.alerts.local_model.messages import LINE_BYTES_MAX, Answer, Completion, LoadRequest
from orca.errors import NotAvailableError
from orca.model.units import format_bytes
from orca.weights.memory import needed_bytes

if TYPE_CHECKING:
    from node.alerts.local_model.llama_cpp_engine import Engine

NICENESS: Final = 10
"""On a saturated host the model gets a tenth of a core. At 19, a summary would take longer than most incidents."""
_LOAD_SAMPLE_S: Final = 0.1


def main() -> None:
    """Respond to each input line until stdin closes."""
    lines: queue.Queue[bytes] = queue.Queue(maxsize=2)
    threading.Thread(target=_read, args=(lines,), daemon=True).start()
    opening = msgspec.json.decode(lines.get(), type=LoadRequest)
    _limit_resources(opening.memory_bytes_max)
    try:
        engine = _open(opening)
    except Exception as error:  # noqa: BLE001 - a broken library can raise anything, and nobody reads stderr
        engine = Answer(problem=_describe_error(error))
    if isinstance(engine, Answer):
        _respond(engine)
        return
    _respond(Answer())
    while True:
        request = msgspec.json.decode(lines.get(), type=Completion)
        try:
            engine.use_threads(_idle_cores(opening.threads))
            answer = engine.complete(request)
        except (NotAvailableError, MemoryError) as error:
            answer = Answer(problem=_describe_error(error))
        _respond(answer)


def _idle_cores(most: int) -> int:
    """Return how many threads to use. They spin while they wait for each other, so each needs an idle core."""
    idle = sum(1 - busy / 100 for busy in psutil.cpu_percent(_LOAD_SAMPLE_S, percpu=True))
    return max(1, min(most, int(idle + 0.25)))


def _read(lines: queue.Queue[bytes]) -> None:
    while line := sys.stdin.buffer.readline(LINE_BYTES_MAX):
        lines.put(line)
    os._exit(0)


def _respond(answer: Answer) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(answer) + b"\n")
    sys.stdout.buffer.flush()


def _limit_resources(memory_bytes_max: int) -> None:
    os.nice(NICENESS)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")  # be killed before any user workload
    for kind, most in ((resource.RLIMIT_DATA, memory_bytes_max), (resource.RLIMIT_CORE, 0)):
        resource.setrlimit(kind, (most, most))


def _open(opening: LoadRequest) -> Engine | Answer:
    """Return the loaded model, or the response that says why it was not tried."""
    try:
        needed = needed_bytes(Path(opening.model).stat().st_size)
    except OSError as error:
        return Answer(problem=f"cannot read the model file: {error.strerror or error}")
    if needed > opening.memory_bytes_max:
        return Answer(
            problem=f"the model is too large: it needs {format_bytes(needed)}, but the limit ([ai] memory_bytes_max) "
            f"is {format_bytes(opening.memory_bytes_max)}"
        )
    free = psutil.virtual_memory().available
    if needed > free:
        return Answer(
            problem=f"not enough memory: the model needs {format_bytes(needed)}, but this host has "
            f"{format_bytes(free)} available",
            is_short_of_memory=True,
        )
    from node.alerts.local_model.llama_cpp_engine import Engine

    return Engine(opening.model, opening.threads, opening.cache_dir)


def _describe_error(error: BaseException) -> str:
    match error:
        case NotAvailableError():
            return error.message
        case MemoryError():
            return "the model exceeded [ai] memory_bytes_max"
        case _:
            return f"cannot load llama-cpp-python: {' '.join(str(error).split())}"


if __name__ == "__main__":
    main()
