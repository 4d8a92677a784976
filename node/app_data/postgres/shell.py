"""Run commands side by side in a member's container, through one exec session of `session.sh`."""

import itertools
import shlex
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import trio

from node.runtime.interface import ExecSession, LogStream
from orca.errors import RuntimeFailedError

_RECORD_BYTES_MAX: Final = 4096
_OUTPUT_BYTES_MAX: Final = 4 * 1024 * 1024


class Result(NamedTuple):
    """The exit code of a command, and both of its streams."""

    code: int
    output: str


@dataclass
class _Command:
    done: trio.Event = field(default_factory=trio.Event)
    output: bytearray = field(default_factory=bytearray)
    code: int = 0


class Shell:
    """`receive` must run for as long as commands do."""

    def __init__(self, session: ExecSession) -> None:
        self._session = session
        self._numbers = itertools.count()
        self._commands: dict[bytes, _Command] = {}

    async def run(self, *words: str) -> Result:
        """Run a program or a function of the script, and wait for it to end."""
        number = str(next(self._numbers)).encode()
        command = self._commands[number] = _Command()
        try:
            await self._session.send(number + b" " + shlex.join(words).replace("\0", "").encode() + b"\0")
            await command.done.wait()
        finally:
            del self._commands[number]
        return Result(command.code, command.output.replace(b"\x1e", b"\n").decode(errors="replace"))

    async def receive(self) -> None:
        """Pass the session's output to the commands. Raises RuntimeFailedError when the session ends."""
        pending = b""
        while len(pending) <= _RECORD_BYTES_MAX and (output := await self._session.receive()) is not None:
            if output[0] is LogStream.STDOUT:
                *records, pending = (pending + output[1]).split(b"\n")
                for record in records:
                    self._deliver(record)
        raise RuntimeFailedError("the session ended")

    def _deliver(self, record: bytes) -> None:
        number, _, content = record.partition(b" ")
        if (command := self._commands.get(number)) is None:
            return
        if content.startswith(b"=") and content[1:].isdigit():
            command.code = int(content[1:])
            command.done.set()
        elif len(command.output) + len(content) > _OUTPUT_BYTES_MAX:
            raise RuntimeFailedError("a command printed too much")
        else:
            command.output += content[1:]
