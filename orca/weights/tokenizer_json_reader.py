"""Read the parts of `tokenizer.json` that llama.cpp needs."""

from pathlib import Path
from typing import Any, Final

import msgspec

from orca.errors import UNREADABLE, InvalidRequestError

NORMAL, CONTROL, USER_DEFINED, UNUSED = 1, 3, 4, 5
"""GGUF token types."""
_BYTES: Final = {"type": "ByteLevel", "add_prefix_space": False, "use_regex": True}
_LLAMA_WORDS: Final = (
    r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}{1,3}| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|"
    r"\s+(?!\S)|\s+"
)
_SPLITS: Final[dict[str, list[dict[str, Any]]]] = {
    "gpt-2": [_BYTES],
    "llama-bpe": [
        {"type": "Split", "pattern": {"Regex": _LLAMA_WORDS}, "behavior": "Isolated", "invert": False},
        _BYTES | {"use_regex": False},
    ],
    "smollm": [{"type": "Digits", "individual_digits": True}, _BYTES],
}
"""Supported pre-tokenizers, by their llama.cpp name."""


class _Bpe(msgspec.Struct, frozen=True):
    type: str
    vocab: dict[str, int] = {}
    merges: tuple[str | tuple[str, str], ...] = ()


class _Added(msgspec.Struct, frozen=True):
    id: int
    content: str
    special: bool = False


class _File(msgspec.Struct, frozen=True):
    model: _Bpe
    pre_tokenizer: dict[str, Any] | None = None
    normalizer: dict[str, Any] | None = None
    added_tokens: tuple[_Added, ...] = ()


class Tokenizer(msgspec.Struct, frozen=True, kw_only=True):
    """A tokenizer. `split` is llama.cpp's pre-tokenizer name; `kinds` has the type of each of `tokens`."""

    split: str
    tokens: tuple[str, ...]
    kinds: tuple[int, ...]
    merges: tuple[str, ...]


def read_tokenizer(file: Path, size: int) -> Tokenizer:
    """Read the tokenizer of a model with `size` tokens. Raises InvalidRequestError if it is unsupported."""
    try:
        found = msgspec.json.decode(file.read_bytes(), type=_File)
    except UNREADABLE as error:
        raise InvalidRequestError(f"invalid tokenizer {file}: {error}") from error
    if found.model.type != "BPE" or found.normalizer is not None:
        raise InvalidRequestError(f"{file}: only byte-pair encoding without normalization can be converted")
    tokens = [f"[PAD{number}]" for number in range(size)]
    kinds = [UNUSED] * size
    named = [(text, number, NORMAL) for text, number in found.model.vocab.items()]
    named += [(one.content, one.id, CONTROL if one.special else USER_DEFINED) for one in found.added_tokens]
    for text, number, kind in named:
        if not 0 <= number < size:
            raise InvalidRequestError(f"{file}: token {text!r} has ID {number}, but the vocabulary size is {size}")
        tokens[number], kinds[number] = text, kind
    merges = tuple(one if isinstance(one, str) else " ".join(one) for one in found.model.merges)
    return Tokenizer(split=_split(file, found.pre_tokenizer), tokens=tuple(tokens), kinds=tuple(kinds), merges=merges)


def _split(file: Path, steps: dict[str, Any] | None) -> str:
    parts = (steps or {}).get("pretokenizers", [steps])
    for name, known in _SPLITS.items():
        if len(parts) == len(known) and all(a and a.items() >= b.items() for a, b in zip(parts, known, strict=True)):
            return name
    raise InvalidRequestError(
        f"{file} uses an unsupported pre-tokenizer", hint="use a repository that provides this model as a GGUF file"
    )
