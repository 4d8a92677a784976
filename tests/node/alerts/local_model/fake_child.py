"""A process that speaks as the model's does, for tests of who asks it: scores are lengths, and some words are orders.

`python -m tests.node.alerts.local_model.fake_child`; a context of "die", "hang" or "babble" is done instead of
answered, and a model whose file holds "bad" cannot be loaded.
"""

import signal
import sys
from pathlib import Path

import msgspec

from node.alerts.local_model.messages import Answer, LoadRequest, Question


def say(line: bytes) -> None:
    sys.stdout.buffer.write(line + b"\n")
    sys.stdout.buffer.flush()


def main() -> None:
    opening = msgspec.json.decode(sys.stdin.buffer.readline(), type=LoadRequest)
    if "bad" in Path(opening.model).read_text():
        say(msgspec.json.encode(Answer(problem="cannot load the model: bad")))
        return
    say(msgspec.json.encode(Answer()))
    while line := sys.stdin.buffer.readline():
        question = msgspec.json.decode(line, type=Question)
        match question.choices[0].context:
            case "die":
                signal.raise_signal(signal.SIGKILL)
            case "hang":
                signal.pause()
            case "babble":
                say(b"once upon a time")
                continue
        scores = tuple(tuple(float(len(one)) for one in choice.endings) for choice in question.choices)
        say(msgspec.json.encode(Answer(scores=scores)))


if __name__ == "__main__":
    main()
