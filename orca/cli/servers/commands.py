"""The bodies of the commands that work over SSH: from arguments and contexts to hosts, and back."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from orca.bundle.own_code import pack_release
from orca.cli.output.console import Console
from orca.cli.parser_and_dispatch import Session, run_without_loop
from orca.cli.servers.addresses import parse_advertised, parse_public_addresses
from orca.cli.servers.cluster_restore import ClusterRestore
from orca.cli.servers.cluster_setup import ClusterSetup
from orca.cli.servers.connection import Connection
from orca.cli.servers.hosts import ask_node, confirm, connect_all, on_each, read_state
from orca.cli.servers.join_plan import check_can_join, choose_first_host
from orca.cli.servers.model_sharing import offer_model, share_model
from orca.cli.servers.node_settings import Settings, check_shared, merged, parse_settings
from orca.cli.servers.release_delivery import provide_python
from orca.cli.servers.remote.daemon import DATA_DIR, NodeState
from orca.cli.servers.rolling_reboot import RollingReboot
from orca.cli.servers.rolling_upgrade import upgrade_cluster
from orca.cli.servers.upgrade_plan import DOWN_HINT, check_members
from orca.cli.servers.witness_vote import wait_for_vote
from orca.client.contexts import Contexts, ContextStore, SavedContext, SavedNode, check_context_name
from orca.client.node_discovery import SOCKET_NAME
from orca.client.ssh import SshDestination, parse_destination
from orca.errors import (
    ConflictError,
    ForbiddenError,
    InvalidConfigError,
    InvalidRequestError,
    NodeUnreachableError,
    NotFoundError,
)
from orca.model.nodes.quorum import QuorumReply
from orca.model.services.views import StatusReply


class HostOptions(NamedTuple):
    """The options that differ between hosts: `--advertise`, `--public-address`, and the roles that were asked for."""

    advertise: Sequence[str]
    public: Sequence[str]
    is_witness: Mapping[str, bool]


def read_settings(config_file: str | None) -> Settings:
    """Read the file of `--config`. Raises InvalidConfigError."""
    if config_file is None:
        return {}
    try:
        settings = parse_settings(Path(config_file).read_bytes(), config_file)
    except OSError as error:
        raise InvalidConfigError(f"cannot read {config_file}: {error.strerror}") from error
    check_shared(settings, config_file)
    return settings


def init_cluster(
    console: Console,
    texts: Sequence[str],
    name: str,
    changes: Settings,
    options: HostOptions,
    *,
    is_confirmed: bool,
    restore: ClusterRestore | None = None,
) -> None:
    """Create or restore a cluster, or finish doing so, and save it as the context `name`."""
    check_context_name(name)
    destinations = [parse_destination(text) for text in texts]
    advertised = parse_advertised(options.advertise, [one.host for one in destinations])
    parse_public_addresses(options.public, list(dict.fromkeys(destinations)))  # fail before the first connection
    store = ContextStore(console.environ)
    existing = store.load().contexts.get(name)

    def remember(host: Connection, state: NodeState) -> None:
        def select(saved: Contexts) -> None:
            if name not in saved.contexts or (restore is not None and host.label == first):
                saved.contexts[name] = SavedContext(node=node.address, cluster=state.cluster, nodes=(node,))
            if not is_drill:
                saved.current = name

        if restore is not None and existing and existing.cluster != state.cluster:
            raise ConflictError(
                f"the context {name} belongs to another cluster", hint="repeat the command with --context NAME"
            )
        node = _saved_node(host, state)
        store.change(select)
        store.remember_node(name, node)

    release = pack_release()
    with ExitStack() as stack:
        hosts = connect_all(stack, console, destinations)
        provide_python(console, hosts, release, is_confirmed=is_confirmed)
        states = on_each(hosts, read_state)
        is_new = not any(state.has_data for state in states.values())
        first = choose_first_host(states, {host.label: host.survey for host in hosts})
        ordered = sorted(hosts, key=lambda host: host.label != first)
        is_drill = _is_drill(ordered[0], states[first], restore)
        if existing and is_drill:
            _check_drill_context(name, existing, states[first])
        if existing:
            _check_existing_context(name, existing, states[first], is_restore=restore is not None)
        wanted = _changes_by_host(hosts, changes, options)
        setup = ClusterSetup(console, ordered, hosts, states, wanted, release, restore)
        if plan := setup.plan():
            plan += (
                [f"point the context {name} at these hosts instead of {existing.node}"]
                if restore and existing and not is_drill
                else []
            )
            confirm(console, plan, is_confirmed=is_confirmed)
        setup.perform(advertised, remember)
        if restore is not None:
            restore.wait(console, next(host for host in hosts if host.label == first))
        _suggest_witness(console, ordered[0])
        _report(console, name, hosts, states)
        if is_new and restore is None:
            offer_model(console, hosts, states, release, may_ask=not is_confirmed)
    if is_drill:
        console.note(f"the current context is unchanged; next, run `orca --context {name} status`")
    else:
        _note_context(console, name, is_restored=restore is not None)


def _check_existing_context(name: str, existing: SavedContext, first: NodeState, *, is_restore: bool) -> None:
    """Raise ConflictError unless the context is that of this cluster, or of the one that is being restored."""
    if existing.node.startswith("ssh://") and (is_restore or existing.cluster == (first.cluster or None)):
        return
    raise ConflictError(
        f"the context {name} already exists, for {existing.node}",
        hint="extend that cluster with `orca nodes add`, choose another name with --context NAME, or run "
        f"`orca context rm {name}`",
    )


def _suggest_witness(console: Console, member: Connection) -> None:
    nodes = ask_node(member, "/v1/status", StatusReply).nodes
    is_pair = len(ask_node(member, "/v1/quorum", QuorumReply).members) == 2
    if is_pair and not any(node.facts.is_witness for node in nodes):
        console.note(
            "two servers cannot fail over, because neither has a majority alone. Any host with 512 MiB can cast the "
            "third vote: `orca nodes add USER@HOST --witness`",
            "yellow",
        )


def _is_drill(first: Connection, state: NodeState, restore: ClusterRestore | None) -> bool:
    if restore is not None:
        return restore.is_drill
    return state.is_running and ask_node(first, "/v1/status", StatusReply).is_drill


def _check_drill_context(name: str, existing: SavedContext, first: NodeState) -> None:
    """A drill has the ID of its original, so only its nodes tell their contexts apart."""
    if not (first.node and any(node.id == first.node for node in existing.nodes)):
        raise ConflictError(
            f"the context {name} already exists, for {existing.node}, and a drill needs its own",
            hint="choose another name with --context NAME",
        )


def _note_context(console: Console, name: str, *, is_restored: bool) -> None:
    following = "`orca status` to see the services start" if is_restored else "`orca deploy` in your project"
    console.note(f"the current context is now {name}; next, run {following}")
    for variable in ("ORCA_NODE", "ORCA_CONTEXT", "ORCA_DATA_DIR"):
        if console.environ.get(variable, "") not in {"", name}:
            console.note(f"warning: ${variable} overrides the current context; unset it", "yellow")


def add_nodes(
    session: Session, texts: Sequence[str], changes: Settings, options: HostOptions, *, is_confirmed: bool
) -> None:
    """Add hosts to the selected cluster."""
    console, store = session.console, ContextStore(session.console.environ)
    destinations = [parse_destination(text) for text in texts]
    advertised = parse_advertised(options.advertise, [one.host for one in destinations])
    parse_public_addresses(options.public, list(dict.fromkeys(destinations)))  # fail before the first connection
    cluster, members = ssh_members(
        session, "save one by running `orca init USER@HOST...` with the cluster's present hosts"
    )
    release = pack_release()
    with ExitStack() as stack:
        named = connect_all(stack, console, destinations)
        provide_python(console, named, release, is_confirmed=is_confirmed)
        states = on_each(named, read_state)
        check_can_join(states, cluster)
        hosts = list(named)
        for member in (one for one in members if one not in destinations):
            try:
                (host,) = connect_all(stack, console, [member])
            except (NodeUnreachableError, ForbiddenError) as error:
                console.note(f"warning: not testing the ports of a member: {error.message}", "yellow")
                continue
            state = read_state(host)
            if state.is_running and state.cluster == cluster and state not in states.values():
                hosts.append(host)
                states[host.label] = state
        hosts.sort(key=lambda host: (not states[host.label].is_running, host in named))
        if not states[hosts[0].label].is_running:
            raise NodeUnreachableError("cannot log in as root on any running member of the cluster")
        setup = ClusterSetup(console, hosts, named, states, _changes_by_host(named, changes, options), release)
        if plan := setup.plan():
            confirm(console, plan, is_confirmed=is_confirmed)
        setup.perform(advertised, lambda host, state: store.remember_node(session.context, _saved_node(host, state)))
        if any(options.is_witness.values()):
            witness = states[named[0].label]  # `--witness` takes only one host
            console.note(f"waiting until {witness.name} votes")
            reason = wait_for_vote(lambda: ask_node(hosts[0], "/v1/quorum", QuorumReply), witness.node, witness.name)
            if reason:
                console.warning(reason)
        _suggest_witness(console, hosts[0])
    _report(console, session.context, named, states)


def upgrade_nodes(session: Session, texts: Sequence[str], timeout_s: float, *, is_confirmed: bool) -> None:
    """Upgrade the cluster on the named hosts, or else the selected one."""
    console, cluster, destinations = session.console, "", [parse_destination(text) for text in texts]
    if not destinations:
        hint = "name the host of every node: orca upgrade USER@HOST..."
        # All nodes may be down: stopped for this upgrade, or stranded by an upgrade of their systems.
        cluster, destinations = ssh_members(session, hint, may_be_down=True)
    release = pack_release()
    with ExitStack() as stack:
        try:
            hosts = connect_all(stack, console, destinations)
        except NodeUnreachableError as error:
            error.hint = f"nothing changed; {DOWN_HINT}"
            raise
        provide_python(console, hosts, release, is_confirmed=is_confirmed)
        if cluster:
            check_can_join({label: one for label, one in on_each(hosts, read_state).items() if one.cluster}, cluster)
        upgraded = upgrade_cluster(console, hosts, release, timeout_s, is_confirmed=is_confirmed)
    if console.as_json:
        console.data({"release": release.name, "upgraded": upgraded})
    else:
        console.line(f"every node {'now' if upgraded else 'already'} runs Orca {release.name}", "green")


def reboot_nodes(
    session: Session, words: Sequence[str], timeout_s: float, *, is_forced: bool, is_confirmed: bool
) -> None:
    """Reboot the hosts that are named by node or as `USER@HOST`, or else all of the selected cluster."""
    console, cluster = session.console, ""
    names = [word for word in words if "@" not in word and not word.startswith("ssh://")]
    destinations = [parse_destination(word) for word in words if word not in names]
    if names or not words:
        cluster, members = ssh_members(session, "name the hosts: orca nodes reboot USER@HOST...")
        destinations += [_destination_of(session, name) for name in names] if words else members
    with ExitStack() as stack:
        try:
            hosts = connect_all(stack, console, destinations)
        except NodeUnreachableError as error:
            error.hint = f"no host was rebooted; {DOWN_HINT}"
            raise
        states = on_each(hosts, read_state)
        if cluster:
            check_can_join({label: state for label, state in states.items() if state.cluster}, cluster)
        reboot = RollingReboot(console, hosts, states, timeout_s, is_forced=is_forced)
        if not words:
            check_members(states, ask_node(hosts[0], "/v1/quorum", QuorumReply), "orca nodes reboot")
        rebooted = reboot.run(is_confirmed=is_confirmed)
    if console.as_json:
        console.data({"rebooted": rebooted})
    else:
        console.line(f"rebooted {', '.join(rebooted)}", "green")


def install_model(session: Session, source: Path | list[str], *, is_confirmed: bool) -> None:
    """Give the selected cluster a GGUF file of this machine, or what `orca model get` downloads for these arguments."""
    console = session.console
    cluster, destinations = ssh_members(session, "save one with `orca init`, or run `orca model get` on each host")
    with ExitStack() as stack:
        hosts = connect_all(stack, console, destinations)
        states = on_each(hosts, read_state)
        check_can_join(states, cluster)
        share_model(console, hosts, states, pack_release(), source, is_confirmed=is_confirmed)


def _destination_of(session: Session, name: str) -> SshDestination:
    saved = ContextStore(session.console.environ).load().contexts[session.context].nodes
    reachable = [node for node in saved if node.address.startswith("ssh://")]
    for node in reachable:
        if name in {node.name, node.id}:
            return parse_destination(urlsplit(node.address).netloc)
    raise NotFoundError(
        f"no SSH address is known for a node {name!r}",
        hint=f"name one of {', '.join(node.name for node in reachable) or 'the nodes'}, or a host as USER@HOST",
    )


def ssh_members(session: Session, hint: str, *, may_be_down: bool = False) -> tuple[str, list[SshDestination]]:
    """Return the ID of the selected cluster and the SSH destinations of its nodes."""
    if not (session.context and (session.node or "").startswith("ssh://")):
        raise InvalidRequestError("this command needs a context with SSH addresses", hint=hint)
    cluster = ""
    try:
        cluster = run_without_loop(session.reads().status()).cluster  # this also refreshes the context's nodes
    except NodeUnreachableError:
        if not may_be_down:
            raise
    saved = ContextStore(session.console.environ).load().contexts[session.context]
    cluster = cluster or saved.cluster
    addresses = [one.address for one in saved.nodes] or [saved.node]
    return cluster, [parse_destination(urlsplit(one).netloc) for one in addresses if one.startswith("ssh://")]


def _changes_by_host(hosts: Sequence[Connection], shared: Settings, options: HostOptions) -> dict[str, Settings]:
    public = parse_public_addresses(options.public, [host.destination for host in hosts])
    own: dict[SshDestination, Settings] = {
        destination: {"public": {"addresses": listed}} for destination, listed in public.items()
    }

    for text, is_witness in options.is_witness.items():
        destination = parse_destination(text)
        if all(host.destination != destination for host in hosts):
            raise InvalidRequestError(f"the witness {text} is also one of the servers", hint="give it its own host")
        if is_witness and destination in public:
            raise InvalidRequestError(f"{text} is a witness, which takes no clients", hint="omit its --public-address")
        own.setdefault(destination, {})["witness"] = is_witness
    return {host.label: merged(shared, own.get(host.destination, {})) for host in hosts}


def _saved_node(host: Connection, state: NodeState) -> SavedNode:
    path = "" if state.data_dir == str(DATA_DIR) else f"{state.data_dir}/{SOCKET_NAME}"
    return SavedNode(address=host.destination.url + path, id=state.node, name=state.name)


def _report(console: Console, context: str, hosts: Sequence[Connection], states: dict[str, NodeState]) -> None:
    nodes = [_saved_node(host, states[host.label]) for host in hosts]
    if console.as_json:
        console.data({"cluster": states[hosts[0].label].cluster, "context": context, "nodes": nodes})
        return
    for node in nodes:
        console.line(f"{node.name} is ready at {node.address}", "green")
