"""The local terminal for `orca exec`: raw input, window size and output."""

import codecs
import contextlib
import os
import signal
import stat
import sys
import termios
import tty
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator
from typing import Final

import trio

from orca.client import ExecOutput
from orca.commands.exec import ExecRecord

_READ_BYTES: Final = 1 << 16


class LocalTerminal:
    """`orca.commands.exec.Terminal` backed by this process's standard streams."""

    def __init__(self, signals: AsyncIterator[int]) -> None:
        self.rows, self.columns = terminal_size()
        self._signals = signals
        self._stdin = sys.stdin.fileno()
        self._is_file = stat.S_ISREG(os.fstat(self._stdin).st_mode)

    async def read(self) -> bytes:
        """Return the next input chunk, or empty bytes at EOF."""
        if self._is_file:
            return await trio.to_thread.run_sync(os.read, self._stdin, _READ_BYTES)
        try:
            # Avoid O_NONBLOCK: the parent shell shares the descriptor and would inherit the flag.
            await trio.lowlevel.wait_readable(self._stdin)
        except PermissionError:  # /dev/null and similar devices cannot be polled and never block
            await trio.lowlevel.checkpoint()
        try:
            return os.read(self._stdin, _READ_BYTES)
        except OSError:
            return b""  # the terminal hung up

    async def resized(self) -> tuple[int, int]:
        """Wait for SIGWINCH and return the new rows and columns."""
        await anext(self._signals)
        return terminal_size()

    def write(self, output: ExecOutput, chunk: bytes) -> None:
        """Write and flush output."""
        stream = sys.stdout.buffer if output is ExecOutput.STDOUT else sys.stderr.buffer
        stream.write(chunk)
        stream.flush()


class RecordingTerminal(LocalTerminal):
    """Terminal that passes each output chunk to `show` as an `ExecRecord`.

    Invalid UTF-8 becomes U+FFFD. A character that is split across chunks stays intact.
    """

    def __init__(self, signals: AsyncIterator[int], show: Callable[[ExecRecord], None]) -> None:
        super().__init__(signals)
        self._show = show
        self._decoders = {one: codecs.getincrementaldecoder("utf-8")("replace") for one in ExecOutput}

    def write(self, output: ExecOutput, chunk: bytes) -> None:
        """Emit the characters that `chunk` completes."""
        self._emit(output, self._decoders[output].decode(chunk))

    def end(self, exit_code: int) -> None:
        """Emit any buffered output, then the exit code."""
        for output, decoder in self._decoders.items():
            self._emit(output, decoder.decode(b"", final=True))
        self._show(ExecRecord(exit_code=exit_code))

    def _emit(self, output: ExecOutput, text: str) -> None:
        if text:
            self._show(ExecRecord(stream=output.name.lower(), text=text))


def terminal_size() -> tuple[int, int]:
    """Return the terminal's rows and columns. Ignore COLUMNS and LINES, which would hide a resize."""
    try:
        size = os.get_terminal_size(sys.stdin.fileno())
    except OSError:
        return 24, 80
    return size.lines or 24, size.columns or 80


@contextlib.asynccontextmanager
async def open_terminal(show: Callable[[ExecRecord], None] | None = None) -> AsyncGenerator[LocalTerminal, None]:
    """Open the terminal and watch for resizes. With `show`, output is passed to it as records."""
    with trio.open_signal_receiver(signal.SIGWINCH) as signals:
        yield LocalTerminal(signals) if show is None else RecordingTerminal(signals, show)


@contextlib.contextmanager
def raw_mode() -> Generator[None, None, None]:
    """Pass all keys through unchanged, including Ctrl-C. Always restore the previous mode."""
    stdin = sys.stdin.fileno()
    before = termios.tcgetattr(stdin)
    try:
        tty.setraw(stdin)
        yield
    finally:
        termios.tcsetattr(stdin, termios.TCSADRAIN, before)
