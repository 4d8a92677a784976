"""Write a chat as the model's own template does. Only the worker process imports this. No I/O."""

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from jinja2 import TemplateError
from jinja2.ext import loopcontrols
from jinja2.sandbox import ImmutableSandboxedEnvironment

from orca.errors import NotAvailableError

_SLOT: Final = "\x01"
"""Stands for the message while the template is applied."""
_CHATML: Final = "<|im_start|>user\n{{ messages[0].content }}<|im_end|>\n<|im_start|>assistant\n\n"
"""For a file that has no template. Jinja drops the last line break."""
_TRAINING_MARK: Final = re.compile(r"\{%(-?) *(?:end)?generation *(-?)%\}")
"""Jinja does not know these tags, which mark the responses in training data."""


class ChatFrame(NamedTuple):
    """The text before and after the user's message. The model's response follows it."""

    opening: str
    closing: str


def chat_frame(template: str, bos_token: str, eos_token: str, strftime: Callable[[str], str]) -> ChatFrame:
    """Return the frame of a chat with one message, and no thinking before the response. Raises NotAvailableError."""
    # The template is a program from the model's file.
    environment = ImmutableSandboxedEnvironment(trim_blocks=True, lstrip_blocks=True, extensions=[loopcontrols])
    try:
        chat = environment.from_string(_TRAINING_MARK.sub(r"{#\1 \2#}", template or _CHATML)).render(
            messages=[{"role": "user", "content": _SLOT}],
            add_generation_prompt=True,
            enable_thinking=False,
            bos_token=bos_token,
            eos_token=eos_token,
            strftime_now=strftime,
        )
    except TemplateError as error:
        raise NotAvailableError(f"cannot apply the model's chat template: {error}") from error
    opening, _, closing = chat.partition(_SLOT)
    return ChatFrame(opening, closing)
