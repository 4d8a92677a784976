"""Real Serf agents on the loopback interface, for interoperability tests."""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio

from tests.support.ports import free_port

HOST = "127.0.0.1"
AUTH_KEY = "for tests only"
START_S = 45.0
SEEN_S = 45.0
"""The time allowed for gossip to arrive.

Serf's `local` profile sends each message twice and leaves the rest to a push/pull every 15 s. This allows for three of
those.
"""
LOCAL_JOIN_S = 1.0
"""The `local` profile's TCP timeout, which an agent cannot be configured to exceed."""
CONFIG = json.dumps({"rpc_auth": AUTH_KEY})
"""The agent has no option for its key."""


def why_no_serf() -> str:
    """Return why no agent can run, or an empty string."""
    return "" if shutil.which("serf") else "Debian's serf is not installed"


def agent_command(
    name: str, port: int, rpc_port: int, config: str, *, encrypt: str = "", profile: str = "local", host: str = HOST
) -> list[str]:
    """Return an agent's command line. `config` is a file that holds `CONFIG`."""
    bracketed = f"[{host}]" if ":" in host else host
    return [
        "serf", "agent", f"-node={name}", f"-bind={bracketed}:{port}", f"-rpc-addr={HOST}:{rpc_port}",
        f"-config-file={config}", f"-profile={profile}", "-log-level=debug",
        *([f"-encrypt={encrypt}"] if encrypt else []),
    ]  # fmt: skip


def environ() -> dict[str, str]:
    """Return the environment without the variables that configure Serf."""
    return {key: value for key, value in os.environ.items() if not key.startswith("SERF_")}


@dataclass
class Agent:
    """A running `serf agent`; `lines` is what it has logged."""

    name: str
    port: int
    rpc_port: int
    process: trio.Process
    lines: list[str] = field(default_factory=list)
    _news: trio.Event = field(default_factory=trio.Event)

    @property
    def address(self) -> str:
        """The agent's gossip address."""
        return f"{HOST}:{self.port}"

    async def command(self, *words: str, timeout_s: float = 20.0) -> str:
        """Run `serf ARGS` against this agent, assert success, and return the output."""
        subcommand, *rest = words
        line = ["serf", subcommand, f"-rpc-addr={HOST}:{self.rpc_port}", f"-rpc-auth={AUTH_KEY}", *rest]
        with trio.fail_after(timeout_s):
            done = await trio.run_process(line, capture_stdout=True, capture_stderr=True, check=False)
        output = done.stdout.decode() + done.stderr.decode()
        assert done.returncode == 0, f"{line}: {output}"
        return output

    async def logs(self, words: str, *, timeout_s: float = SEEN_S) -> str:
        """Return the first past or future log line that contains the text."""
        with trio.move_on_after(timeout_s):
            seen = 0
            while True:
                for line in self.lines[seen:]:
                    if words in line:
                        return line
                seen = len(self.lines)
                self._news = trio.Event()
                await self._news.wait()
        raise AssertionError(f"{self.name} never logged {words!r}:\n" + "\n".join(self.lines[-30:]))

    async def members(self) -> dict[str, str]:
        """Return the state of each member, by name."""
        found = {}
        for line in (await self.command("members")).splitlines():
            name, _, state, *_ = line.split()
            found[name] = state
        return found

    async def sees(self, expected: dict[str, str], *, timeout_s: float = SEEN_S) -> None:
        """Wait until the members are as expected."""
        seen: dict[str, str] = {}
        with trio.move_on_after(timeout_s):
            while True:
                seen = await self.members()
                if seen == expected:
                    return
                await trio.sleep(0.1)
        raise AssertionError(f"{self.name} sees {seen}, not {expected}")

    async def until_sees(self, name: str, state: str, *, timeout_s: float = SEEN_S) -> None:
        """Wait until the agent reports `name` in `state`."""
        await self.says("members", lambda said: state in _line_of(said, name), timeout_s=timeout_s)

    async def says(self, subcommand: str, is_right: Callable[[str], bool], *, timeout_s: float = SEEN_S) -> None:
        """Wait until `is_right` accepts the output of a `serf` subcommand."""
        said = ""
        with trio.move_on_after(timeout_s):
            while True:
                said = await self.command(subcommand)
                if is_right(said):
                    return
                await trio.sleep(0.1)
        raise AssertionError(f"{self.name} says of its {subcommand}: {said}")

    async def kill(self) -> None:
        """`kill -9`."""
        self.process.kill()
        await self.process.wait()

    async def hears(self, name: str, *, timeout_s: float = SEEN_S) -> None:
        """Wait until the user event is delivered, in a packet or by a push/pull."""
        await self.logs(f"Received event: user-event: {name}", timeout_s=timeout_s)

    async def _listen(self) -> None:
        assert self.process.stdout is not None
        rest = b""
        async for data in self.process.stdout:
            *lines, rest = (rest + data).split(b"\n")
            self.lines += [line.decode(errors="replace") for line in lines]
            self._news.set()


async def join_local(join: Callable[[], Awaitable[object]]) -> None:
    """Run a join that involves a `local` agent. Only an attempt that outlasted the agent's TCP timeout is repeated."""
    give_up_at = trio.current_time() + START_S
    while True:
        began = trio.current_time()
        try:
            await join()
            return
        except AssertionError:
            if not began + LOCAL_JOIN_S <= trio.current_time() < give_up_at:
                raise


async def read_until(process: trio.Process, *texts: str) -> str:
    """Return the output of `process` as soon as it contains all `texts`."""
    assert process.stdout is not None
    output = b""
    with trio.move_on_after(SEEN_S):
        async for data in process.stdout:
            output += data
            if all(text.encode() in output for text in texts):
                return output.decode()
    raise AssertionError(f"{process.args} never printed {texts}: {output.decode()}")


@asynccontextmanager
async def running_command(command: Sequence[str]) -> AsyncIterator[trio.Process]:
    """A process with its output on a pipe, killed at the end of the block."""
    process = await trio.lowlevel.open_process(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    assert process.stdout is not None
    async with process.stdout:
        try:
            yield process
        finally:
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()


def _line_of(table: str, name: str) -> str:
    return next((line for line in table.splitlines() if line.split()[:1] == [name]), "")


@asynccontextmanager
async def running_agent(
    name: str,
    *,
    encrypt: str = "",
    profile: str = "lan",
    join: Sequence[str] = (),
    tags: Sequence[str] = (),
    extra: Sequence[str] = (),
    port: int = 0,
) -> AsyncIterator[Agent]:
    """An agent until the end of the block.

    The `lan` profile allows 10 s for a join and 3.2 s for a key command; `local` allows 1 s and 1.6 s.
    """
    port, rpc_port = port or free_port(), free_port()
    config = tempfile.NamedTemporaryFile("w", suffix=".json")  # noqa: SIM115 - closed with the agent
    config.write(CONFIG)
    config.flush()
    more = [*(f"-join={one}" for one in join), *(f"-tag={one}" for one in tags), *extra]
    command = [*agent_command(name, port, rpc_port, config.name, encrypt=encrypt, profile=profile), *more]
    async with trio.open_nursery() as nursery:
        process = await trio.lowlevel.open_process(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environ()
        )
        agent = Agent(name, port, rpc_port, process)
        nursery.start_soon(agent._listen)
        try:
            with config:
                await agent.logs("agent: Serf agent starting", timeout_s=START_S)
                await agent.logs(f"EventMemberJoin: {name}", timeout_s=START_S)
            yield agent
        finally:
            with trio.CancelScope(shield=True):
                if process.returncode is None:
                    await agent.kill()
            nursery.cancel_scope.cancel()
