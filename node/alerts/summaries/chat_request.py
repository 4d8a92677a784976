"""Build the chat completion request and parse its response. No I/O."""

import enum
import re
from collections.abc import Collection
from typing import Final

import msgspec

from orca.errors import UNREADABLE, PeerProtocolError

TOKENS_MAX: Final = 600
REASONING_TOKENS_MAX: Final = 4096
"""Models that require `max_completion_tokens` count their hidden reasoning toward it."""


class Message(msgspec.Struct, frozen=True, kw_only=True):
    """One message in a chat."""

    content: str
    role: str = "assistant"


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """The body of `POST …/chat/completions` in OpenAI's API. Unset fields are not sent."""

    model: str
    messages: tuple[Message, ...]
    temperature: float | msgspec.UnsetType = 0.0
    max_tokens: int | msgspec.UnsetType = TOKENS_MAX
    max_completion_tokens: int | msgspec.UnsetType = msgspec.UNSET
    stream: bool = True


class Parameter(enum.Enum):
    """A part of the request that some models reject. The value matches an error that names it."""

    STREAM = r"\bstream(?:ing)?\b"
    TEMPERATURE = r"temperature"
    MAX_TOKENS = r"max_tokens"
    MAX_COMPLETION_TOKENS = r"max_completion_tokens"


class _Generated(msgspec.Struct, frozen=True, kw_only=True):
    content: str | None = None


class _Choice(msgspec.Struct, frozen=True, kw_only=True):
    message: _Generated | None = None
    delta: _Generated | None = None
    finish_reason: str | None = None


class _Reply(msgspec.Struct, frozen=True, kw_only=True):
    choices: tuple[_Choice, ...]


def without_parameters(request: Request, rejected: Collection[Parameter]) -> Request:
    """Return `request` with the `rejected` parameters omitted or replaced by their equivalents."""
    replace = msgspec.structs.replace
    if Parameter.STREAM in rejected:
        request = replace(request, stream=False)
    if Parameter.TEMPERATURE in rejected:
        request = replace(request, temperature=msgspec.UNSET)
    if Parameter.MAX_TOKENS in rejected:
        limit = msgspec.UNSET if Parameter.MAX_COMPLETION_TOKENS in rejected else REASONING_TOKENS_MAX
        request = replace(request, max_tokens=msgspec.UNSET, max_completion_tokens=limit)
    return request


def rejected_parameter(error: str, known: Collection[Parameter]) -> Parameter | None:
    """Return the first parameter that the endpoint's `error` names, apart from those `known` to be rejected."""
    return next((one for one in Parameter if one not in known and re.search(one.value, error, re.IGNORECASE)), None)


def text_of(body: bytes, *, is_chunk: bool) -> tuple[str, str | None]:
    """Return the text of a response or of a streamed chunk, and why it ends there. Raises PeerProtocolError."""
    try:
        choices = msgspec.json.decode(body, type=_Reply).choices
        if is_chunk and not choices:
            return "", None  # usage or filter results
        choice = choices[0]
    except (*UNREADABLE, IndexError) as error:
        raise PeerProtocolError("the response is not an OpenAI chat completion") from error
    generated = choice.delta or choice.message or _Generated()
    return generated.content or "", choice.finish_reason or (None if is_chunk else "stop")
