"""Give hosts the client's release: send the parts that each one lacks, and unpack them there."""

import shlex
import threading
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from orca.bundle.executable import unpack_functions
from orca.bundle.own_code import Release
from orca.bundle.parts import Part, engine_part, is_at_hand, obtain, required_parts
from orca.cli.output.console import Console
from orca.cli.output.progress import bar
from orca.cli.servers.connection import Connection, HostStepError
from orca.cli.servers.hosts import confirm, on_each
from orca.cli.servers.prerequisites import check_platform
from orca.cli.servers.remote.daemon import RELEASES
from orca.cli.servers.remote.programs import last_lines
from orca.cli.servers.remote.releases import python_of
from orca.model.replicas.allocation import PrepareProgress
from orca.model.units import format_bytes

UNPACKED_BYTES_MAX: Final = 400 * 2**20
"""The space for a release with its bytecode. A host with less gets nothing, because its apps may share the disk."""
_LIST_INTACT: Final = """\
for part; do
  # A new time keeps another command's cleanup from deleting the part before it is unpacked.
  if gzip -t "$store/parts/$part" && touch "$store/parts/$part"; then echo "intact $part"; fi
done
"""
_PRINT_FREE_KIB: Final = """\
[ -d "$store" ] || store=${store%/*}
df -Pk "$store/" | { read -r _; read -r _ _ _ free _; echo "$free"; }
"""
_RETRY_HINT: Final = "no node was changed; check that host's free space, and repeat the command"


def deliver_release(console: Console, hosts: Sequence[Connection], release: Release) -> None:
    """Install `release` beside any others, and run each host's later steps in its Python. Raises OrcaError.

    Call this before `take_over`, whose lock it would release.
    """
    for host in hosts:
        check_platform(host.label, host.survey)
    wanted = {host: _parts_for(host, release) for host in hosts if release.name not in host.survey.releases.split()}
    send_parts(console, wanted, spare_bytes=UNPACKED_BYTES_MAX)

    for host in wanted:
        console.note(f"{host.label}: installing Orca {release.name}")
    on_each(list(wanted), lambda host: _unpack(host, release, wanted[host]))
    for host in hosts:
        host.use_python(str(python_of(release.name)))


def provide_python(console: Console, hosts: Sequence[Connection], release: Release, *, is_confirmed: bool) -> None:
    """Install `release` on the hosts that have lost their node's Python, so that the node can be examined."""
    bare = [host for host in hosts if host.survey.has_node and not host.survey.python]
    if bare:
        plan = [f"{host.label} has a node but no Python. To examine it, copy Orca {release.name}." for host in bare]
        confirm(console, plan, is_confirmed=is_confirmed)
        deliver_release(console, bare, release)


def send_parts(console: Console, wanted: dict[Connection, list[Part]], *, spare_bytes: int = 0) -> None:
    """Put parts into each host's store. `spare_bytes` must be free there afterwards. Raises OrcaError."""
    hosts = list(wanted)
    lacking = on_each(hosts, lambda host: _lacking_parts(host, wanted[host]))
    distinct = {part.name: part for parts in lacking.values() for part in parts}
    paths = {name: obtain(part, console.note) for name, part in distinct.items()}
    files = {label: [paths[part.name] for part in parts] for label, parts in lacking.items()}
    sizes = {label: sum(path.stat().st_size for path in own) for label, own in files.items()}
    on_each(hosts, lambda host: _check_space(host, sizes[host.label] + spare_bytes))

    progress = _Progress(console, {label: size for label, size in sizes.items() if size})
    try:
        on_each(hosts, lambda host: _send(host, files[host.label], progress))
    finally:
        console.keep_live()


class _Progress:
    """Shows a bar for each host on a terminal, and otherwise one line with the size."""

    def __init__(self, console: Console, sizes: dict[str, int]) -> None:
        self._console = console
        self._sizes = sizes
        self._sent = dict.fromkeys(sizes, 0)
        self._lock = threading.Lock()
        if not console.is_live:
            for label, size in sizes.items():
                console.note(f"{label}: sending {format_bytes(size)}")

    def add(self, label: str, sent_bytes: int) -> None:
        """Count what a host's thread has sent."""
        if not self._console.is_live or self._console.is_quiet:
            return
        with self._lock:
            self._sent[label] += sent_bytes
            bars = []
            for host, size in self._sizes.items():
                bars.append(bar(PrepareProgress(step=f"{host}: sending", current=self._sent[host], total=size)))
            self._console.live(bars)


def _parts_for(host: Connection, release: Release) -> list[Part]:
    parts = required_parts(release, host.survey.platform)
    # The engine takes minutes to compile, so a client that lacks it does that only for a host that uses a model.
    engine = engine_part(host.survey.platform)
    if host.survey.has_model or is_at_hand(engine):
        parts.append(engine)
    return parts


def _lacking_parts(host: Connection, parts: list[Part]) -> list[Part]:
    _, output = host.run(_script(_LIST_INTACT, *(part.file_name for part in parts)))
    return [part for part in parts if f"intact {part.file_name}" not in output.splitlines()]


def _check_space(host: Connection, needed_bytes: int) -> None:
    free_kib = host.run(_script(_PRINT_FREE_KIB))[1].strip()
    if free_kib.isdecimal() and int(free_kib) * 1024 < needed_bytes:
        raise HostStepError(
            f"{host.label}: Orca needs {format_bytes(needed_bytes)} in {RELEASES}, but only "
            f"{format_bytes(int(free_kib) * 1024)} are free",
            hint="no node was changed; free some space there, and repeat the command",
        )


def _send(host: Connection, paths: list[Path], progress: _Progress) -> None:
    for path in paths:
        script = _script('keep_part "$store" "$1"', path.name)
        code, output = host.run_with_input(script, path, partial(progress.add, host.label))
        if code:
            raise HostStepError(f"{host.label}: cannot copy Orca: {last_lines(output)}", hint=_RETRY_HINT)


def _unpack(host: Connection, release: Release, parts: list[Part]) -> None:
    code, output = host.run(_script('unpack_release "$store" "$@"', release.name, *(part.file_name for part in parts)))
    if code:
        raise HostStepError(f"{host.label}: cannot unpack Orca: {last_lines(output)}", hint=_RETRY_HINT)


def _script(commands: str, *arguments: str) -> str:
    return f"{unpack_functions()}\nstore={shlex.quote(str(RELEASES))}\nset -- {shlex.join(arguments)}\n{commands}"
