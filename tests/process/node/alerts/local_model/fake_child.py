"""A stand-in for the model's process. It echoes the prompt, or acts on "die", "hang" or "babble".

A model whose file contains "bad" cannot be loaded. If the file holds one of those orders, it replaces every prompt.
"""

import signal
import sys
from pathlib import Path

import msgspec

from node.alerts.local_model.messages import Answer, Completion, LoadRequest


def say(line: bytes) -> None:
    sys.stdout.buffer.write(line + b"\n")
    sys.stdout.buffer.flush()


def main() -> None:
    opening = msgspec.json.decode(sys.stdin.buffer.readline(), type=LoadRequest)
    content = Path(opening.model).read_text()
    if "bad" in content:
        say(msgspec.json.encode(Answer(problem="cannot load the model: bad")))
        return
    say(msgspec.json.encode(Answer()))
    while line := sys.stdin.buffer.readline():
        request = msgspec.json.decode(line, type=Completion)
        match content if content in ("die", "hang", "babble") else request.prompt:
            case "die":
                signal.raise_signal(signal.SIGKILL)
            case "hang":
                signal.pause()
            case "babble":
                say(b"once upon a time")
                continue
        say(msgspec.json.encode(Answer(text=request.prompt)))


if __name__ == "__main__":
    main()
