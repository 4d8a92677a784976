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

    `prefix` is the part that many requests share. With `is_chat`, the two are the user's message in a chat, and the
    model responds to that.
    """

    prefix: str
    prompt: str
    grammar: str = ""
    tokens_max: int = 0
    is_chat: bool = False


class Answer(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The generated text, or the error in `problem`. `text` is empty if it was not complete after `tokens_max`."""

    text: str = ""
    problem: str = ""
    tokens: int = 0
    """The number of tokens evaluated, without those that were cached."""
    is_short_of_memory: bool = False
    """The `problem` is that the host has too little free memory now, so the model was not tried."""
