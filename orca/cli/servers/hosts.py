"""Connect to several hosts, confirm a plan, and run a step on all of them."""

import sys
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Final

import msgspec

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.cli.servers.connection import Connection
from orca.cli.servers.remote import daemon, session
from orca.cli.servers.remote.daemon import NodeState
from orca.client.ssh import SshDestination
from orca.errors import ConflictError, InvalidRequestError

_PARALLEL_MAX: Final = 16
_POLL_S: Final = 0.5


def connect_all(stack: ExitStack, console: Console, destinations: Iterable[SshDestination]) -> list[Connection]:
    """Return one connection for each distinct host. They are opened in turn, because ssh and sudo may prompt."""
    hosts: dict[str, Connection] = {}
    for destination in dict.fromkeys(destinations):
        console.note(f"{destination}: checking")
        host = Connection(destination)
        host.show_progress = lambda line: console.note(clean(line))
        stack.callback(host.close)
        host.log_in()
        first = hosts.setdefault(host.survey.instance, host)
        if first is not host:
            console.note(f"{host.label}: is the same host as {first.label}")
    return list(hosts.values())


def on_each[T](hosts: Sequence[Connection], step: Callable[[Connection], T]) -> dict[str, T]:
    """Run `step` on all hosts at once, and return the results by label. Raises the first error once all have ended."""
    with ThreadPoolExecutor(_PARALLEL_MAX) as pool:
        running = {host.label: pool.submit(step, host) for host in hosts}
    return {label: future.result() for label, future in running.items()}


def read_state(host: Connection) -> NodeState:
    """Describe the host's node, if it has one."""
    return host.call(daemon.node_state) if host.survey.python else NodeState()


def take_over(hosts: Sequence[Connection], planned: dict[str, NodeState]) -> None:
    """Shut other commands out of the hosts. Raises ConflictError if one changed a host since the plan was made."""
    on_each(hosts, lambda host: host.call(session.take_over))
    for label, state in on_each(hosts, read_state).items():
        if state != planned[label]:
            raise ConflictError(f"the node on {label} is not as it was when it was checked", hint="repeat the command")


def ask_node[T](host: Connection, path: str, reply: type[T]) -> T:
    """Read from the API of the host's node."""
    return msgspec.convert(host.call(daemon.call_api, path), reply)


def install_packages(console: Console, host: Connection, packages: tuple[str, ...]) -> None:
    """Install system packages, if there are any. Call this before `take_over`, whose lock it would release."""
    if packages:
        console.note(f"{host.label}: installing {', '.join(packages)}")
        host.install_packages(packages)


def wait_out(console: Console, find_problem: Callable[[], str], timeout_s: float) -> str:
    """Wait until there is no problem, and show each new one. Return the one that outlasts the timeout, if any."""
    ends_at, shown = time.monotonic() + timeout_s, set()
    while (problem := find_problem()) and time.monotonic() <= ends_at:
        if problem not in shown:
            shown.add(problem)
            console.note(f"waiting: {clean(problem)}")
        time.sleep(_POLL_S)
    return problem


def confirm(console: Console, plan: Sequence[str], *, is_confirmed: bool) -> None:
    """Show the plan and ask whether to go on. Raises InvalidRequestError."""
    if not is_confirmed and can_ask():
        if not is_agreed(console, plan, "Continue?"):
            raise InvalidRequestError("aborted; nothing changed")
        return

    for line in plan:
        console.note(clean(line))
    if not is_confirmed:
        raise InvalidRequestError("cannot ask for confirmation without a terminal; nothing changed", hint="add --yes")


def can_ask() -> bool:
    """Return whether a person can answer a question."""
    return sys.stdin.isatty()


def is_agreed(console: Console, plan: Sequence[str], question: str) -> bool:
    """Show the plan, even with `--quiet`, and return whether the user says yes."""
    for line in plan:
        console.problem(clean(line))
    console.err.write(f"{question} [y/N] ")
    console.err.flush()
    return sys.stdin.readline().strip().lower() in {"y", "yes"}
