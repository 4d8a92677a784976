"""Turn hosts into the nodes of one cluster: the steps that `orca init` and `orca nodes add` share."""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from orca.bundle.own_code import Release
from orca.cli.arguments.node_options import apply_node_options, parse_node_arguments
from orca.cli.output.console import Console
from orca.cli.servers.addresses import Advertised, candidate_addresses, choose_addresses
from orca.cli.servers.cluster_restore import ClusterRestore
from orca.cli.servers.connection import Connection, HostStepError
from orca.cli.servers.host_check import check_hosts
from orca.cli.servers.hosts import ask_node, install_packages, on_each, read_state, take_over
from orca.cli.servers.join_plan import check_not_removed, host_name, node_names
from orca.cli.servers.node_settings import Settings, config_of, inherited, merged, parse_settings, render_settings
from orca.cli.servers.port_check import cluster_ports, failed_probes, listening_ports, read_firewalls
from orca.cli.servers.prerequisites import buildkit_hint, check_platform, packages_to_install
from orca.cli.servers.release_delivery import deliver_release
from orca.cli.servers.remote import daemon, enrollment, ports, releases, trial
from orca.cli.servers.remote.daemon import NodeState
from orca.cli.servers.rolling_upgrade import DROP_INS
from orca.config import NodeConfig
from orca.errors import ConflictError, NotAvailableError
from orca.model.nodes.facts import NodeAvailability
from orca.model.nodes.members import MemberState
from orca.model.nodes.placement import NodeCareReply
from orca.model.nodes.quorum import QuorumReply
from orca.model.services.views import StatusReply
from orca.release import check_node_release
from orca.version import VERSION

_ADMIN_GROUP: Final = "orca"
_TOKEN_S: Final = 600
_MEMBERS_S: Final = 180.0
_POLL_S: Final = 0.5
_WITNESS_NOTES: Final = (
    "A witness holds the cluster's keys, so trust its host as much as the others.",
    "With only two servers, a project goes on with one copy while one is down, unless it sets `prefer: durability`.",
)
_EARLIER_DEPLOYS_NOTE: Final = "If one was last deployed with that setting before Orca 0.5.0, deploy it again first."


class ClusterSetup:
    """Plans and performs the setup of the `named` hosts. Methods raise OrcaError.

    `hosts` also has other members, to test the ports with. The first of them is a member or creates the cluster.
    `changes` has the settings for each named host by label; a new node takes its others from the first host.
    """

    def __init__(
        self,
        console: Console,
        hosts: Sequence[Connection],
        named: Collection[Connection],
        states: dict[str, NodeState],
        changes: Mapping[str, Settings],
        release: Release,
        restore: ClusterRestore | None = None,
    ) -> None:
        self._console, self._hosts, self._states = console, hosts, states
        self._first, first = hosts[0], states[hosts[0].label]
        self._named = [host for host in hosts if host in named]
        self._new = [host for host in self._named if not states[host.label].is_running]
        if self._new and first.is_running and first.version != VERSION:
            check_node_release(self._first.label, first.version)
            raise ConflictError(
                f"{self._first.label} runs Orca {first.version}, but this is {VERSION}",
                hint="use the cluster's version, or run `orca upgrade` first",
            )
        self._restore = restore
        if restore is not None and first.is_running:
            restore.check_continues(self._first)
        self._release = release
        for host in self._new:
            check_platform(host.label, host.survey)
        members = ask_node(self._first, "/v1/quorum", QuorumReply).members if first.is_running else ()
        check_not_removed(states, [one.id for one in members])
        self._members = [one.name for one in members]
        self._names = node_names(states, {host.label: host.survey for host in hosts}, self._members)
        self._settings = {host: self._wanted_settings(host, changes) for host in hosts}
        self._configs = {host: self._config(host) for host in hosts}
        self._converted = [host for host in self._named if self._changes_role(host)]
        self._packages = {host: self._missing_packages(host) for host in (*self._new, *self._converted)}
        for host in self._named:
            self._check_role(host)
            if self._is_reconfigured(host) and not (states[host.label].config_file and states[host.label].unit):
                raise ConflictError(
                    f"cannot change the settings on {host.label}: its node has no unit with a configuration file",
                    hint="run `orca system install --config FILE` there, with its other options",
                )
        on_each([host for host in self._new if host.survey.python], self._check_ports_are_free)

    def plan(self) -> list[str]:
        """Describe every change; empty if there is none."""
        lines = []
        for host in self._named:
            state, steps = self._states[host.label], []
            if self._packages.get(host):
                steps.append(f"install the packages {', '.join(self._packages[host])}")
            if host in self._new:
                create = "create the cluster"
                if (restore := self._restore) is not None:
                    create = f"restore {'a drill' if restore.is_drill else 'the cluster'} from {restore.url}"
                action = create if host is self._first and not state.cluster else "join the cluster"
                steps.append(f"install Orca in {daemon.RELEASES / self._release.name}")
                role = "witness" if self._configs[host].witness else "node"
                steps.append(f"start orca.service and {action} as the {role} {self._names[host.label]}")
            if host in self._converted:
                steps.append(f"make {state.name} a {'witness' if self._configs[host].witness else 'full node'}")
            if self._is_reconfigured(host):
                steps.append(f"change {state.config_file} and reload the node")
            if host in self._new and not state.name and (taken := host_name(host.survey)) in self._members:
                steps.append(f"keep the node {taken}; if this host replaces it, first run `orca nodes rm {taken}`")
            if host.needs_password:
                group = self._configs[host].api.admin_group
                steps.append(f"add {host.user} to the group {group}, which controls the cluster without a password")
            if steps:
                lines += [f"{host.label} ({host.survey.system}):", *(f"  {step}" for step in steps)]
        if any(self._configs[host].witness for host in (*self._new, *self._converted)):
            lines += _WITNESS_NOTES
            lines += [_EARLIER_DEPLOYS_NOTE] if self._members else []
        return lines

    def perform(self, advertised: Advertised, remember: Callable[[Connection, NodeState], None]) -> None:
        """Make the changes. `remember` receives each named host as soon as its node runs."""
        on_each(list(self._packages), lambda host: install_packages(self._console, host, self._packages[host]))
        deliver_release(self._console, self._new, self._release)
        take_over(self._hosts, self._states)
        on_each(self._new, self._check_ports_are_free)
        addresses = self._check_ports(advertised)
        on_each([*self._new, *self._converted], self._start_docker)
        on_each(self._new, self._prepare_release)
        for host in self._named:
            config = self._configs[host]
            host.call(
                enrollment.prepare, config.backup.directory, config.api.admin_group, host.user * host.needs_password
            )
            if host in self._new:
                if host.destination.host in advertised.by_host:
                    self._settings[host].pop("follow_address", None)  # inherited from a host whose address Orca chose
                else:
                    self._settings[host].setdefault("follow_address", True)
                self._start(host, addresses[host.label])
            elif self._is_reconfigured(host):
                self._console.note(f"{host.label}: reloading with the new settings")
                host.call(enrollment.reconfigure, render_settings(self._settings[host]))
            self._states[host.label] = host.call(enrollment.finish)
            remember(host, self._states[host.label])
            if self._needs_docker(host) and (hint := buildkit_hint(host.survey)):
                self._console.note(f"{host.label}: {hint}", "yellow")
        self._console.note("waiting until the nodes are ready")
        ends_at = time.monotonic() + _MEMBERS_S
        while problem := next(filter(None, map(self._why_not_ready, self._named)), ""):
            if time.monotonic() > ends_at:
                raise NotAvailableError(problem, hint="see `orca doctor`, and `journalctl -u orca` on that host")
            time.sleep(_POLL_S)
        check_hosts(self._console, self._first, {self._states[host.label].node: host for host in self._named})

    def _present_settings(self, host: Connection) -> Settings:
        state = self._states[host.label]
        return parse_settings(state.config.encode(), f"{host.label}:{state.config_file}")

    def _wanted_settings(self, host: Connection, changes: Mapping[str, Settings]) -> Settings:
        if host not in self._named:
            return self._present_settings(host)
        base = inherited(self._present_settings(self._first)) if host in self._new else {}
        access = {"api": {"admin_group": _ADMIN_GROUP}} if host.needs_password else {}
        return merged(access, base, self._present_settings(host), changes[host.label])

    def _config(self, host: Connection) -> NodeConfig:
        values = parse_node_arguments(self._states[host.label].arguments)
        values |= dict.fromkeys(("rpc", "rpc_key_file", "agent_key_file"))  # these need files on the host
        config = apply_node_options(config_of(self._settings[host]), values)
        if config.witness is None:  # the node keeps its role
            return replace(config, witness=self._states[host.label].is_witness)
        return config

    def _needs_docker(self, host: Connection) -> bool:
        return self._configs[host].docker and not self._configs[host].witness

    def _missing_packages(self, host: Connection) -> tuple[str, ...]:
        config = self._configs[host]
        return packages_to_install(host.label, host.survey, needs_docker=config.docker, is_witness=bool(config.witness))

    def _changes_role(self, host: Connection) -> bool:
        return host not in self._new and self._configs[host].witness != self._states[host.label].is_witness

    def _check_role(self, host: Connection) -> None:
        state = self._states[host.label]
        is_witness = self._configs[host].witness
        if self._settings[host].get("witness", is_witness) != is_witness:
            raise ConflictError(
                f"the node on {host.label} is started with {'--witness' if is_witness else '--no-witness'}",
                hint="run `orca system install` there with its other options, and without that one",
            )
        if host not in self._converted or not is_witness:
            return

        if state.version != VERSION:
            raise ConflictError(f"{host.label} runs Orca {state.version}", hint="run `orca upgrade` first")
        node = ask_node(host, f"/v1/nodes/{state.node}", NodeCareReply)
        if node.availability is not NodeAvailability.DRAINING or node.volumes or node.volumes_left:
            raise ConflictError(
                f"{state.name} must hand over its replicas and data before it becomes a witness",
                hint=f"run `orca drain {state.name} --with-volumes`, and then repeat this command",
            )

    def _is_reconfigured(self, host: Connection) -> bool:
        return host not in self._new and self._settings[host] != self._present_settings(host)

    def _check_ports_are_free(self, host: Connection) -> None:
        if not self._states[host.label].has_data:  # the tunnel of a stopped node stays up
            host.call(ports.check_free, listening_ports(self._configs[host]))

    def _check_ports(self, advertised: Advertised) -> dict[str, str]:
        def candidates_of(host: Connection) -> list[str]:
            if host not in self._new:
                return [self._states[host.label].address]
            found = host.call(ports.interfaces)
            peers = [self._states[one.label].address for one in self._hosts if one is not host]
            return candidate_addresses(host.destination.host, found, host.ssh_address, advertised, peers)

        self._console.note("testing the ports between the hosts")
        candidates = on_each(self._hosts, candidates_of)
        wanted = {one.label: cluster_ports(self._configs[one], is_running=one not in self._new) for one in self._hosts}
        failed = failed_probes(self._hosts, candidates, wanted)
        blocked = [host for host in self._hosts if any(probe.target == host.label for probe in failed)]
        return choose_addresses(candidates, failed, on_each(blocked, read_firewalls))

    def _start_docker(self, host: Connection) -> None:
        if self._needs_docker(host) and not self._configs[host].docker_url:
            host.call(enrollment.start_docker)

    def _prepare_release(self, host: Connection) -> None:
        host.call(releases.load, self._release.name)
        if self._states[host.label].is_stranded:
            # Any other node that has a unit keeps its release.
            host.call(trial.replace_release, self._release.name, daemon.UNIT_FILE.name, *DROP_INS)

    def _start(self, host: Connection, address: str) -> None:
        name = self._names[host.label]
        node = (self._release.name, name, address, render_settings(self._settings[host]))
        if host is self._first:
            self._console.note(f"{host.label}: starting the cluster as {name} at {address}")
            identities = [one.survey.identity for one in self._hosts]
            if (restore := self._restore) is not None:
                restore.restore_state(self._console, host, node, identities)
            host.call(enrollment.create_cluster, *node, identities)
            return
        self._console.note(f"{host.label}: joining as {name} at {address}")
        if self._states[host.label].has_unit and (name in self._members or not self._members):
            host.call(enrollment.start_node, *node)  # a token needs a quorum, which may need this node
            return
        token = self._first.call(daemon.call_api, "/v1/tokens", {"ttl_s": _TOKEN_S, "note": f"for {name}"})
        host.call(enrollment.join_cluster, *node, read_state(self._first).cluster, token["peer"], token["token"])

    def _why_not_ready(self, host: Connection) -> str:
        try:
            quorum, status = ask_node(host, "/v1/quorum", QuorumReply), ask_node(host, "/v1/status", StatusReply)
        except HostStepError as error:
            return error.message
        alive = {one.id for one in quorum.members if one.state is MemberState.ALIVE}
        facts = {str(one.facts.id): one.facts for one in status.nodes if one.facts.id in alive}
        for other in self._named:
            if (seen := facts.get(self._states[other.label].node)) is None:
                return f"{host.label} does not see {other.label} as a live member"
            has_docker = any(one.kind.value == "docker" and one.is_available for one in seen.runtimes)
            if seen.witness_problem or seen.is_witness != self._configs[other].witness:
                return (
                    f"the node on {other.label} does not have its role yet: {seen.witness_problem or 'it is starting'}"
                )
            if other in (*self._new, *self._converted) and self._needs_docker(other) and not has_docker:
                return f"the node on {other.label} cannot use Docker"
        lacks_voters = len(self._named) == len(quorum.members) and self._new and quorum.voters_alive < quorum.wanted
        return f"{host.label} sees no leader, or too few voters" if quorum.leader is None or lacks_voters else ""
