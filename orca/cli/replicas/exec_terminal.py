"""The local terminal for `orca exec` and `orca run`: raw input, window size and output."""

import codecs
import contextlib
import os
import select
import signal
import stat
import sys
import termios
import tty
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator
from typing import BinaryIO, Final, TextIO

import trio

from orca.cli.output.console import Console
from orca.cli.piped_input import warn_of_unread_input
from orca.client import ExecOutput
from orca.commands.exec import ExecOptions, ExecRecord
from orca.errors import OrcaError

_READ_BYTES: Final = 1 << 16


class LocalTerminal:
    """`orca.commands.exec.Terminal` backed by this process's standard streams."""

    def __init__(self, signals: AsyncIterator[int]) -> None:
        self.rows, self.columns = terminal_size()
        self._signals = signals
        self._is_typed = is_terminal(sys.stdin)

    async def read(self) -> bytes:
        """Return the next input chunk, or empty bytes at EOF. Raises OrcaError, so that a failure is not an EOF."""
        try:
            return b"" if sys.stdin is None else await _read(sys.stdin.fileno())
        except OSError as error:
            if self._is_typed:
                return b""  # the terminal hung up
            raise OrcaError(f"cannot read standard input: {error.strerror}") from error

    async def resized(self) -> tuple[int, int]:
        """Wait for SIGWINCH and return the new rows and columns."""
        await anext(self._signals)
        return terminal_size()

    def write(self, output: ExecOutput, chunk: bytes) -> None:
        """Write and flush output, blocking while its reader is slow. Raises OrcaError or BrokenPipeError."""
        stream = sys.stdout.buffer if output is ExecOutput.STDOUT else sys.stderr.buffer
        try:
            stream.flush()
            _write_all(getattr(stream, "raw", stream), chunk)
        except BrokenPipeError:
            raise
        except OSError as error:
            raise OrcaError(
                f"the output is incomplete: cannot write to {output.name.lower()}: {error.strerror}"
            ) from error


async def _read(descriptor: int) -> bytes:
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return await trio.to_thread.run_sync(os.read, descriptor, _READ_BYTES)
    try:
        # Avoid O_NONBLOCK: the parent shell shares the descriptor and would inherit the flag.
        await trio.lowlevel.wait_readable(descriptor)
    except PermissionError:  # /dev/null and similar devices cannot be polled and never block
        await trio.lowlevel.checkpoint()
    return os.read(descriptor, _READ_BYTES)


def _write_all(file: BinaryIO, chunk: bytes) -> None:
    """An unbuffered write is partial after a signal, or if another process has made the descriptor non-blocking."""
    while chunk := chunk[file.write(chunk) or 0 :]:
        select.select([], [file], [])


class RecordingTerminal(LocalTerminal):
    """Terminal that passes each output chunk to `show` as an `ExecRecord`.

    Invalid UTF-8 becomes U+FFFD. A character that is split across chunks stays intact. With `by_line`, each
    record is one line, unless that is very long.
    """

    def __init__(
        self, signals: AsyncIterator[int], show: Callable[[ExecRecord], None], *, by_line: bool = False
    ) -> None:
        super().__init__(signals)
        self._show = show
        self._by_line = by_line
        self._partial_lines = dict.fromkeys(ExecOutput, "")
        self._decoders = {one: codecs.getincrementaldecoder("utf-8")("replace") for one in ExecOutput}

    def write(self, output: ExecOutput, chunk: bytes) -> None:
        """Emit the characters that `chunk` completes."""
        text = self._partial_lines[output] + self._decoders[output].decode(chunk)
        if self._by_line:
            *lines, text = text.split("\n")
            for line in lines:
                self._emit(output, line + "\n")
        if not self._by_line or len(text) >= _READ_BYTES:
            self._emit(output, text)
            text = ""
        self._partial_lines[output] = text

    def end(self, exit_code: int) -> None:
        """Emit any buffered output, then the exit code."""
        for output, decoder in self._decoders.items():
            self._emit(output, self._partial_lines[output] + decoder.decode(b"", final=True))
        self._show(ExecRecord(exit_code=exit_code))

    def _emit(self, output: ExecOutput, text: str) -> None:
        if text:
            self._show(ExecRecord(stream=output.name.lower(), text=text))


def is_terminal(stream: TextIO | None) -> bool:
    """Return whether a standard stream, which is None if it was closed, is a terminal."""
    return stream is not None and stream.isatty()


def is_in_background() -> bool:
    """Return whether using the terminal's input would suspend this process, as after `&` or under `timeout`."""
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) != os.getpgrp()
    except AttributeError, OSError:
        return False


def stream_options(console: Console, *, is_interactive: bool, wants_tty: bool | None) -> ExecOptions:
    """Apply `-i`, `-t` and `-T`, and warn if the result ignores or changes redirected data."""
    is_at_terminal = is_terminal(sys.stdin) and is_terminal(sys.stdout) and not console.as_json
    has_tty = is_at_terminal if wants_tty is None else wants_tty
    options = ExecOptions(tty=has_tty, stdin=is_interactive or (has_tty and is_at_terminal))
    if not options.stdin:
        warn_of_unread_input(console, "pass -i to forward it", may_come_later=True)
    is_redirected = not is_terminal(sys.stdout) or (options.stdin and not is_terminal(sys.stdin))
    if has_tty and is_redirected and not console.as_json:
        console.warning("a TTY changes redirected data and merges stderr into stdout; omit -t for exact bytes")
    return options


def terminal_size() -> tuple[int, int]:
    """Return the terminal's rows and columns. Ignore COLUMNS and LINES, which would hide a resize."""
    try:
        size = os.get_terminal_size(sys.stdin.fileno())
    except AttributeError, OSError:
        return 24, 80
    return size.lines or 24, size.columns or 80


@contextlib.asynccontextmanager
async def open_terminal(
    show: Callable[[ExecRecord], None] | None = None, *, by_line: bool = False
) -> AsyncGenerator[LocalTerminal]:
    """Open the terminal and watch for resizes. With `show`, output is passed to it as records."""
    with trio.open_signal_receiver(signal.SIGWINCH) as signals:
        yield LocalTerminal(signals) if show is None else RecordingTerminal(signals, show, by_line=by_line)


@contextlib.contextmanager
def raw_mode() -> Generator[None]:
    """Pass all keys through unchanged, including Ctrl-C. Always restore the previous mode."""
    stdin = sys.stdin.fileno()
    before = termios.tcgetattr(stdin)
    try:
        tty.setraw(stdin, termios.TCSADRAIN)  # keeps what was typed ahead
        yield
    finally:
        termios.tcsetattr(stdin, termios.TCSADRAIN, before)
