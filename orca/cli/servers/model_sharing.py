"""`orca model get --share`: give every node of an SSH context the runtime and the same model."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from orca.cli.output.console import Console
from orca.cli.parser_and_dispatch import Session
from orca.cli.servers.commands import ssh_members
from orca.cli.servers.connection import Connection
from orca.cli.servers.hosts import confirm, connect_all, on_each, read_state
from orca.cli.servers.join_plan import check_can_join
from orca.cli.servers.remote import models
from orca.model.units import format_bytes
from orca.weights.runtime_packages import BUILD_PACKAGES

_CHUNKS_PER_NOTE = 32


def share_model(session: Session, source: Path | list[str], *, is_confirmed: bool) -> None:
    """Install a GGUF file of this machine, or what `orca model get` downloads for these arguments."""
    console = session.console
    cluster, destinations = ssh_members(session, "save one with `orca init`, or run `orca model get` on each host")
    with ExitStack() as stack:
        hosts = connect_all(stack, console, destinations)
        check_can_join(on_each(hosts, read_state), cluster)
        found = on_each(hosts, lambda host: host.call(models.describe))
        bare = [host for host in hosts if found[host.label].needs_compiler]
        plan = [f"{host.label}: install {', '.join(BUILD_PACKAGES)}" for host in bare]
        plan += [f"{host.label}: install the model, and llama.cpp if it is missing" for host in hosts]
        confirm(console, plan, is_confirmed=is_confirmed)
        on_each(bare, lambda host: host.install_packages(BUILD_PACKAGES))
        if isinstance(source, Path):
            name, digest, read = source.name, models.digest(str(source)), partial(models.read_chunk, str(source))
        else:
            # The default model that fits the smallest host fits them all.
            first = min(hosts, key=lambda host: found[host.label].memory_bytes)
            console.note(f"{first.label}: installing the runtime and downloading; this takes several minutes")
            path = first.call(models.get, source)
            name, digest = Path(path).name, first.call(models.digest, path)
            read = partial(_read_from, first, path)
        if lacking := [host for host in hosts if not host.call(models.has_model, name, digest)]:
            _copy(console, read, lacking)
            on_each(lacking, lambda host: host.call(models.keep_incoming, name, digest))
        console.note("activating the model; compiling llama.cpp takes several minutes where it is missing")
        on_each(hosts, lambda host: host.call(models.activate, name))
    if console.as_json:
        console.data({"model": name, "hosts": [host.label for host in hosts]})
    else:
        console.line(f"{name} is installed on {', '.join(host.label for host in hosts)}", "green")


def _read_from(host: Connection, path: str, offset: int) -> str:
    return host.call(models.read_chunk, path, offset)


def _copy(console: Console, read: Callable[[int], str], hosts: Sequence[Connection]) -> None:
    def write(host: Connection) -> None:
        host.call(models.write_chunk, offset, chunk)

    offset = 0
    while chunk := read(offset):
        if not offset % (_CHUNKS_PER_NOTE * models.CHUNK_BYTES):
            console.note(f"copying to {', '.join(host.label for host in hosts)}: {format_bytes(offset)} so far")
        on_each(hosts, write)
        offset += models.CHUNK_BYTES
