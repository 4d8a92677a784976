"""`orca model get --share`: give every server of an SSH context the runtime and the same model."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from orca.cli.output.console import Console
from orca.cli.parser_and_dispatch import Session
from orca.cli.servers.commands import ssh_members
from orca.cli.servers.connection import Connection
from orca.cli.servers.hosts import confirm, connect_all, install_packages, on_each, read_state
from orca.cli.servers.join_plan import check_can_join
from orca.cli.servers.remote import models
from orca.errors import InvalidRequestError
from orca.model.units import format_bytes
from orca.weights.download import default_source, describe_download, named_source
from orca.weights.memory import allowed_bytes
from orca.weights.runtime_packages import BUILD_PACKAGES, COMPILE_TIME

_CHUNKS_PER_NOTE = 32


def share_model(session: Session, source: Path | list[str], *, is_confirmed: bool) -> None:
    """Install a GGUF file of this machine, or what `orca model get` downloads for these arguments."""
    console = session.console
    cluster, destinations = ssh_members(session, "save one with `orca init`, or run `orca model get` on each host")
    with ExitStack() as stack:
        hosts = connect_all(stack, console, destinations)
        states = on_each(hosts, read_state)
        check_can_join(states, cluster)
        hosts = [host for host in hosts if not states[host.label].is_witness]
        found = on_each(hosts, lambda host: host.call(models.describe))
        bare = [host for host in hosts if found[host.label].needs_compiler]
        compiling = [host for host in hosts if not found[host.label].has_runtime]
        # The default model that fits the smallest host fits them all.
        first = min(hosts, key=lambda host: found[host.label].memory_bytes)
        confirm(console, _plan(found, first.label, source), is_confirmed=is_confirmed)

        on_each(bare, lambda host: install_packages(console, host, BUILD_PACKAGES))
        on_each(compiling, lambda host: host.call(models.install_runtime))
        if isinstance(source, Path):
            name, digest, read = source.name, models.digest(str(source)), partial(models.read_chunk, str(source))
        else:
            path = first.call(models.get, source)
            name, digest = Path(path).name, first.call(models.digest, path)
            read = partial(_read_from, first, path)
        if lacking := [host for host in hosts if not host.call(models.has_model, name, digest)]:
            _copy(console, read, lacking)
            on_each(lacking, lambda host: host.call(models.keep_incoming, name, digest))
        console.note("activating the model")
        on_each(hosts, lambda host: host.call(models.activate, name))
    if console.as_json:
        console.data({"model": name, "hosts": [host.label for host in hosts]})
    else:
        console.line(f"{name} is installed on {', '.join(host.label for host in hosts)}", "green")


def _plan(found: dict[str, models.ModelHost], downloader: str, source: Path | list[str]) -> list[str]:
    """Describe each step with its time or size."""
    plan = []
    for label, host in found.items():
        if host.needs_compiler:
            plan.append(f"{label}: install {', '.join(BUILD_PACKAGES)}")
        if not host.has_runtime:
            plan.append(f"{label}: compile llama.cpp at a low priority, which takes {COMPILE_TIME}")

    if isinstance(source, Path):
        return [*plan, f"copy {source.name} ({format_bytes(source.stat().st_size)}) to each host that lacks it"]
    try:
        limit = allowed_bytes(None, found[downloader].memory_bytes)
        download = describe_download(named_source(*source) if source else default_source(limit))
    except InvalidRequestError as error:
        # The host decides, because its own settings may allow more memory.
        download = f"a model only if [ai] memory_bytes_max allows one, because {error.message} by default"
    plan.append(f"{downloader}: download {download}")
    if len(found) > 1:
        plan.append("copy the model through this machine to each other host that lacks it")
    return plan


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
