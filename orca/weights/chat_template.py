"""Read the Jinja template with which a published model expects a chat to be written."""

from pathlib import Path
from typing import Final

import msgspec

from orca.errors import UNREADABLE, InvalidRequestError
from orca.text import read_text_file

TEMPLATE: Final = "chat_template.jinja"
TOKENIZER_CONFIG: Final = "tokenizer_config.json"
"""Models that have no `TEMPLATE` keep it in this file."""


class _NamedTemplate(msgspec.Struct, frozen=True):
    name: str
    template: str


class _TokenizerConfig(msgspec.Struct, frozen=True):
    chat_template: str | tuple[_NamedTemplate, ...] | None = None


def read_chat_template(folder: Path) -> str:
    """Return the template of the model in `folder`, or an empty string. Raises InvalidRequestError."""
    if (folder / TEMPLATE).exists():
        return read_text_file(str(folder / TEMPLATE))

    file = folder / TOKENIZER_CONFIG
    if not file.exists():
        return ""
    try:
        templates = msgspec.json.decode(read_text_file(str(file)), type=_TokenizerConfig).chat_template
    except UNREADABLE as error:
        raise InvalidRequestError(f"invalid tokenizer settings {file}: {error}") from error
    if isinstance(templates, tuple):
        return next((named.template for named in templates if named.name == "default"), "")
    return templates or ""
