"""The shell's prompt: completion, history, toolbar and key bindings."""

import os
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final

from prompt_toolkit import PromptSession
from prompt_toolkit.application import run_in_terminal
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.enums import DEFAULT_BUFFER
from prompt_toolkit.filters import Condition, has_focus
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.history import FileHistory, InMemoryHistory
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.output import ColorDepth

from orca.repl.cluster_cache import ClusterCache
from orca.repl.filters import HELP as FILTERS
from orca.repl.line_execution import BUILT_IN, Session
from orca.repl.pipeline import last_stage

REFRESH_S: Final = 1.0
STALE_S: Final = 6.0
COMPLETED_CHARACTERS_MAX: Final = 2000
"""Longer input was pasted and is not completed."""

Complete = Callable[[Sequence[str], str, ClusterCache], Iterable[tuple[str, str]]]
"""Returns completions and their help, given the complete words, the partial word and the cache."""


class LineCompleter(Completer):
    """Completes commands, options and names from the cache, without contacting a node."""

    def __init__(self, session: Session, complete: Complete) -> None:
        self._session = session
        self._complete = complete

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        """Yield the completions at the cursor."""
        text = document.text_before_cursor
        if len(text) > COMPLETED_CHARACTERS_MAX:
            return
        words, begun, is_filter = last_stage(text)
        for found, meta in self._candidates(words, begun, is_filter=is_filter):
            if found.startswith(begun) and found != begun:
                yield Completion(found, start_position=-len(begun), display_meta=meta)

    def _candidates(self, words: list[str], begun: str, *, is_filter: bool) -> Iterable[tuple[str, str]]:
        known = self._session.prober.last_good
        if is_filter:
            return [(name, text.partition(": ")[2]) for name, text in FILTERS.items()] if not words else []
        while words[:1] == ["watch"]:
            words = words[3:] if words[1:2] == ["-n"] else words[1:]
        if not words:
            own = [(name, text.partition(": ")[2]) for name, text in BUILT_IN.items()]
            return [*self._complete(words, begun, known), *own]
        if words[0] == "use":
            return list(known.apis.items())
        if words[0] == "help":
            return [(name, "") for name in (*self._session.commands.names, *BUILT_IN, *FILTERS)]
        return self._complete(words, begun, known)


def toolbar(session: Session) -> StyleAndTextTuples:
    """Render the toolbar: node, leader, voters, service health, alerts and the age of this data."""
    latest, good = session.prober.latest(), session.prober.last_good
    if not good.node:
        return [("", f" {session.address}: {latest.error or 'loading …'}")]
    age_s = max(0.0, time.monotonic() - good.at)
    parts = [
        good.node,
        f"leader {good.leader}" if good.leader else "no leader",
        f"{good.voters_alive} of {good.voters} voters",
        f"{good.alive} of {len(good.nodes)} alive",
        good.services_text,
        _alerts_text(session.alerts.latest()),
    ]
    text = " " + " · ".join(parts)
    if latest.error or age_s > STALE_S:
        return [("", f"{text} · as of {age_s:.0f} s ago")]
    return [("", f"{text} · now")]


def _alerts_text(known: ClusterCache) -> str:
    if known.error or not known.at:
        return "alerts unknown"
    return "1 alert" if known.alerts == 1 else f"{known.alerts or 'no'} alerts"


class Prompt:
    """Reads input lines. `history` is the history file, or None to keep it in memory."""

    def __init__(
        self,
        session: Session,
        complete: Complete,
        *,
        history: Path | None = None,
    ) -> None:
        self._session = session
        self._prompt: PromptSession[str] = PromptSession(
            history=InMemoryHistory() if history is None else FileHistory(str(history)),
            completer=LineCompleter(session, complete),
            complete_while_typing=Condition(lambda: len(self._text()) <= COMPLETED_CHARACTERS_MAX),
            bottom_toolbar=lambda: toolbar(session),
            refresh_interval=REFRESH_S,
            key_bindings=self._keys(),
            multiline=True,
            prompt_continuation="  … ",
            color_depth=ColorDepth.DEPTH_1_BIT if os.environ.get("NO_COLOR") else None,
        )

    def read(self) -> str:
        """Read the next input. Raises EOFError on Ctrl-D and KeyboardInterrupt on Ctrl-C."""
        name = self._session.prober.last_good.node or self._session.address
        return self._prompt.prompt(f"{name}> ")

    def _text(self) -> str:
        return self._prompt.default_buffer.text

    def _keys(self) -> KeyBindings:
        keys = KeyBindings()

        is_typing = has_focus(DEFAULT_BUFFER)  # not searching the history

        @keys.add("enter", filter=is_typing)
        def _enter(event: KeyPressEvent) -> None:
            buffer = event.current_buffer
            if self._session.continues(buffer.text) and not buffer.text.strip().startswith("#"):
                buffer.insert_text("\n")
            else:
                buffer.validate_and_handle()

        @keys.add("?", filter=is_typing)
        def _help(event: KeyPressEvent) -> None:
            words, begun, _ = last_stage(event.current_buffer.document.text_before_cursor)
            text = event.current_buffer.text
            asked = [*words, begun] if begun and not words else words
            commands = self._session.commands
            is_command = not asked or asked[0] in {*commands.names, *commands.aliases, *BUILT_IN, *FILTERS}
            ends_word = bool(words) and begun[-1:] not in {"", "-"}
            if ends_word or not is_command or text.count("'") % 2 or text.count('"') % 2:
                event.current_buffer.insert_text("?")  # it ends a question, or is inside quotes
                return
            run_in_terminal(lambda: print(self._session.help_text(asked)))  # noqa: T201

        return keys
