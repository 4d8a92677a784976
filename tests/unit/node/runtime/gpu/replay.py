"""Replay NVML calls and their results from a file.

Each line of a session is `[function, arguments, answer]`, in the order of the calls; an answer `{"error": NAME}` is
raised as NVML's error of that name, a table is a structure with these fields. A function that is called again, once its
answers are used up, gives the last one. `a100_and_t4.json` was written after NVIDIA's description of NVML and
the structures of `pynvml`, on a host without a GPU: its numbers are invented, their shapes and errors are not.
"""

import json
from collections import defaultdict, deque
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pynvml

SESSIONS = Path(__file__).parent / "sessions"


class Replay:
    """Answers as the session `name` has it; constants and errors are those of `pynvml`."""

    NVMLError: type[Exception] = pynvml.NVMLError

    def __init__(self, name: str) -> None:
        self._answers: dict[str, deque[Any]] = defaultdict(deque)
        for function, arguments, answer in json.loads((SESSIONS / f"{name}.json").read_text()):
            self._answers[_key(function, arguments)].append(answer)

    def answer(self, function: str, arguments: list[Any], *answers: Any) -> None:
        """Replace the answers to one call."""
        self._answers[_key(function, arguments)] = deque(answers)

    def __getattr__(self, name: str) -> Any:
        known = getattr(pynvml, name)
        return known if not callable(known) else self._function(name)

    def _function(self, name: str) -> Callable[..., Any]:
        def call(*arguments: Any) -> Any:
            answers = self._answers.get(_key(name, list(arguments)))
            assert answers, f"the session has no answer to {name}{arguments}"
            answer = answers.popleft() if len(answers) > 1 else answers[0]
            if isinstance(answer, dict) and "error" in answer:
                raise pynvml.NVMLError(getattr(pynvml, f"NVML_ERROR_{answer['error']}"))
            return SimpleNamespace(**answer) if isinstance(answer, dict) else answer

        return call


def _key(function: str, arguments: list[Any]) -> str:
    return f"{function}{json.dumps(arguments)}"
