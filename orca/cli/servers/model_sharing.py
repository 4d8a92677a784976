"""`orca model get --share`: give every server of an SSH context the engine and the same model."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

from orca.bundle.own_code import Release
from orca.bundle.parts import engine_part, is_at_hand
from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.cli.servers.connection import Connection
from orca.cli.servers.hosts import can_ask, confirm, is_agreed, on_each
from orca.cli.servers.release_delivery import send_parts
from orca.cli.servers.remote import models
from orca.cli.servers.remote.daemon import NodeState
from orca.errors import ConflictError, InvalidRequestError, OrcaError
from orca.model.units import format_bytes
from orca.release import check_node_release
from orca.weights.download import default_source, describe_download, named_source
from orca.weights.memory import allowed_bytes

_CHUNKS_PER_NOTE = 32
_OFFER = "an optional language model can explain alerts, offline"
_LATER = "to install one later, run `orca model get --share`"


def share_model(
    console: Console,
    hosts: Sequence[Connection],
    states: Mapping[str, NodeState],
    release: Release,
    source: Path | list[str],
    *,
    is_confirmed: bool,
) -> None:
    """Install a GGUF file of this machine, or what `orca model get` downloads for these arguments."""
    servers = _describe_servers(hosts, states, release)
    confirm(console, _plan(servers, source), is_confirmed=is_confirmed)
    _install(console, servers, source)


def offer_model(
    console: Console, hosts: Sequence[Connection], states: Mapping[str, NodeState], release: Release, *, may_ask: bool
) -> None:
    """Offer the default model to a new cluster. Only an answer starts the download, and `--yes` is none."""
    if not (may_ask and can_ask()) or console.as_json:
        console.note(f"{_OFFER}; {_LATER}")
        return

    # The cluster is complete without a model, so a failure here is not one of `orca init`.
    try:
        servers = _describe_servers(hosts, states, release)
        if not servers or not _has_room(servers[_smallest(servers)]):
            return
        if is_agreed(console, [f"{_OFFER}:", *_plan(servers, [])], "Install the model now?"):
            _install(console, servers, [])
            return
    except OrcaError as error:
        console.warning(f"the model is not installed: {clean(error.message)}")
    console.note(_LATER)


def _describe_servers(
    hosts: Sequence[Connection], states: Mapping[str, NodeState], release: Release
) -> dict[Connection, models.ModelHost]:
    servers = [host for host in hosts if not states[host.label].is_witness]
    for host in servers:
        check_node_release(host.label, states[host.label].version)
    found = on_each(servers, lambda host: host.call(models.describe))
    for host in servers:
        # A node unpacks only the engine that its own release names.
        if not found[host.label].has_runtime and states[host.label].release != release.name:
            raise ConflictError(
                f"{host.label} lacks llama.cpp, and runs another build of Orca than this machine",
                hint="run `orca upgrade` first",
            )
    return {host: found[host.label] for host in servers}


def _smallest(servers: Mapping[Connection, models.ModelHost]) -> Connection:
    """Return the host that downloads. The default model that fits the smallest host fits them all."""
    return min(servers, key=lambda host: servers[host].memory_bytes)


def _has_room(server: models.ModelHost) -> bool:
    try:
        default_source(allowed_bytes(None, server.memory_bytes))
    except InvalidRequestError:
        return False
    return True


def _install(console: Console, servers: Mapping[Connection, models.ModelHost], source: Path | list[str]) -> None:
    hosts = list(servers)
    # Each host unpacks its engine when it activates the model.
    send_parts(console, {host: [engine_part(host.survey.platform)] for host in hosts if not servers[host].has_runtime})

    if isinstance(source, Path):
        name, digest, read = source.name, models.digest(str(source)), partial(models.read_chunk, str(source))
    else:
        first = _smallest(servers)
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


def _plan(servers: Mapping[Connection, models.ModelHost], source: Path | list[str]) -> list[str]:
    """Describe each step with its time or size."""
    plan = []
    for platform in sorted({host.survey.platform for host, server in servers.items() if not server.has_runtime}):
        engine = engine_part(platform)
        if not is_at_hand(engine):
            plan.append(f"on this machine: {engine.work}")

    downloader = _smallest(servers)
    if isinstance(source, Path):
        return [*plan, f"copy {source.name} ({format_bytes(source.stat().st_size)}) to each host that lacks it"]
    try:
        limit = allowed_bytes(None, servers[downloader].memory_bytes)
        download = describe_download(named_source(*source) if source else default_source(limit))
    except InvalidRequestError as error:
        # The host decides, because its own settings may allow more memory.
        download = f"a model only if [ai] memory_bytes_max allows one, because {error.message} by default"
    plan.append(f"{downloader.label}: download {download}")
    if len(servers) > 1:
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
