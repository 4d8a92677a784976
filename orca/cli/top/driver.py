"""Terminal driver for `orca top`: reads keys, draws the screen and runs commands as subprocesses."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final

from prompt_toolkit.application import Application
from prompt_toolkit.formatted_text import ANSI, StyleAndTextTuples, merge_formatted_text, to_formatted_text
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.keys import Keys
from prompt_toolkit.layout import Layout, Window
from prompt_toolkit.layout.controls import FormattedTextControl
from prompt_toolkit.output import ColorDepth

from orca.cli.top.key_handling import Action, Open, Quit, Run, ScreenState, Words
from orca.cli.top.poller import Poller
from orca.cli.top.screen_renderer import draw
from orca.client import NodeClient
from orca.repl.cluster_cache import ClusterCache

REFRESH_S: Final = 1.0
ESCAPE_S: Final = 0.05
"""Time to wait for the rest of an escape sequence. Sequences arrive in one piece even over slow links."""
COMMAND_S: Final = 60.0
_NAMED: Final = {
    Keys.Up: "up",
    Keys.Down: "down",
    Keys.Left: "left",
    Keys.Right: "right",
    Keys.PageUp: "pageup",
    Keys.PageDown: "pagedown",
    Keys.Home: "home",
    Keys.End: "end",
    Keys.ControlI: "tab",
    Keys.BackTab: "s-tab",
    Keys.ControlM: "enter",
    Keys.ControlH: "backspace",
    Keys.Escape: "escape",
    Keys.ControlC: "c-c",
}


class Dashboard:
    """The full-screen dashboard application."""

    def __init__(
        self,
        address: str,
        *,
        open_client: Callable[[str], AbstractAsyncContextManager[NodeClient]],
        ask: Callable[[str], ClusterCache],
        shows_traffic: bool,
        is_coloured: bool,
    ) -> None:
        self._board = ScreenState(shows_traffic=shows_traffic)
        self._window = Window(FormattedTextControl(self._text, show_cursor=False), always_hide_cursor=True)
        self._application: Application[int] = Application(
            layout=Layout(self._window),
            key_bindings=self._keys(),
            full_screen=True,
            refresh_interval=REFRESH_S,
            color_depth=None if is_coloured else ColorDepth.DEPTH_1_BIT,
        )
        self._application.ttimeoutlen = ESCAPE_S
        self._feed = Poller(address, open_client, ask, self._application.invalidate)

    def run(self) -> int:
        """Run until the user quits and return the exit code."""
        self._feed.start()
        try:
            return self._application.run()
        finally:
            self._feed.stop()

    def _text(self) -> StyleAndTextTuples:
        size = self._application.output.get_size()
        self._board.rows, self._board.columns = size.rows, size.columns
        news = self._feed.news
        self._board.select_default_pane(news)
        self._feed.follow_logs(self._board.wants_logs_of(news))
        lines = draw(self._board, news, time.monotonic())
        return to_formatted_text(merge_formatted_text([ANSI("\n".join(lines))]))

    def _keys(self) -> KeyBindings:
        keys = KeyBindings()
        for key, name in _NAMED.items():
            keys.add(key, eager=key is not Keys.Escape)(lambda _event, name=name: self._press(name))

        @keys.add(Keys.Any)
        def _any(event: KeyPressEvent) -> None:
            if len(event.data) == 1:
                self._press(event.data)

        return keys

    def _press(self, key: str) -> None:
        order = self._board.press(key, self._feed.news)
        if isinstance(order, Quit):
            self._application.exit(result=0)
        elif order is not None:
            self._application.create_background_task(self._execute(order))

    async def _execute(self, order: Action) -> None:
        """Execute an action and show its result."""
        loop = self._application.loop
        assert loop is not None, "keys only arrive while the application runs"
        if isinstance(order, Run):
            self._board.set_status(f"orca {' '.join(order.words)} …", "dim")
            code, lines = await loop.run_in_executor(None, self._command, (*order.words, "--quiet"))
            self._feed.refresh_nodes()
            said = " ".join(lines) or f"orca {' '.join(order.words)}: done"
            self._board.set_status(said, "red" if code else "green")
        elif isinstance(order, Open):
            found: list[str] = []
            for words in order.commands:
                found += [f"$ orca {' '.join(words)}", *(await loop.run_in_executor(None, self._command, words))[1], ""]
                self._board.fill_pager(found)
                self._application.invalidate()
        self._application.invalidate()

    def _command(self, words: Words) -> tuple[int, Sequence[str]]:
        """Run an `orca` command against the watched node and return its exit code and output lines."""
        environ = {**os.environ, "ORCA_NODE": self._feed.news.address, "COLUMNS": str(self._board.columns - 4)}
        try:
            done = subprocess.run(  # noqa: S603 - our own command line, with names that the node gave
                [sys.executable, "-m", "orca", *words],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                env=environ,
                timeout=COMMAND_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return 1, [f"orca {' '.join(words)} timed out after {COMMAND_S:g} s"]
        return done.returncode, done.stdout.decode(errors="replace").splitlines()
