"""Messages to and from the model's process, one JSON line each. No I/O."""

import msgspec

LINE_BYTES_MAX = 1 << 20
"""The size limit of a message in either direction."""


class LoadRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The first message: the model to load and its resource limits. The response is an `Answer`."""

    model: str
    threads: int
    memory_bytes_max: int


class Choice(msgspec.Struct, frozen=True, kw_only=True):
    """Alternative `endings` to score as continuations of `context`."""

    context: str
    endings: tuple[str, ...]


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """A batch of choices. A prefix that consecutive contexts share is evaluated once."""

    choices: tuple[Choice, ...]


class Answer(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The log-probability (nats) of each ending of each choice, or the error in `problem`."""

    scores: tuple[tuple[float, ...], ...] = ()
    problem: str = ""
    tokens: int = 0
    """The number of tokens evaluated."""
