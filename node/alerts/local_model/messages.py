"""Messages to and from the model's process, one JSON line each. No I/O."""

import msgspec

LINE_BYTES_MAX = 1 << 20
"""The size limit of a message in either direction."""


class LoadRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The first message: the model to load and its resource limits. The response is an `Answer`.

    Evaluated prompt prefixes are stored in `cache_dir`, if it is set.
    """

    model: str
    threads: int
    memory_bytes_max: int
    cache_dir: str = ""


class Completion(msgspec.Struct, frozen=True, kw_only=True):
    """A request to continue `prefix + prompt` with text that matches the GBNF `grammar`.

    `prefix` is the part that many requests share. With `labels`, nothing is generated: the response only compares
    these two continuations. With `is_streamed`, each generated line is also sent as a partial answer.
    """

    prefix: str
    prompt: str
    grammar: str = ""
    tokens_max: int = 0
    labels: tuple[str, str] | None = None
    is_streamed: bool = False


class Answer(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The generated text, or the error in `problem`. `text` is empty if it was not complete after `tokens_max`."""

    text: str = ""
    problem: str = ""
    log_odds: float = 0.0
    """Of the request's first label against its second."""
    tokens: int = 0
    """The number of tokens evaluated, without those that were cached."""
    is_partial: bool = False
    """`text` is one line, and the final answer is still to come."""
    is_short_of_memory: bool = False
    """The `problem` is that the host has too little free memory now, so the model was not tried."""
