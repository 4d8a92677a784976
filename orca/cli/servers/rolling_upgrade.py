"""Move every node to the client's release, one at a time."""

from collections.abc import Sequence
from typing import Final

from orca.bundle.own_code import Release
from orca.cli.output.console import Console
from orca.cli.servers.connection import Connection, HostStepError
from orca.cli.servers.hosts import ask_node, confirm, install_packages, on_each, read_state, take_over, wait_out
from orca.cli.servers.prerequisites import btrfs_warning, check_platform, packages_to_install
from orca.cli.servers.reboot_plan import second_copy_risk
from orca.cli.servers.release_delivery import deliver_release
from orca.cli.servers.remote import programs, releases, trial
from orca.cli.servers.remote.daemon import UNIT_FILE, NodeState
from orca.cli.servers.upgrade_plan import (
    check_hosts,
    check_members,
    check_revival,
    hosts_to_revive,
    quorum_risk,
    service_regression,
)
from orca.cli.systemd.needrestart import exemption_path, exemption_text
from orca.cli.systemd.unit_file import DROP_IN_NAME, SYSTEM_SLICE_DROP_IN, SYSTEM_UNIT_DROP_IN
from orca.errors import InvalidRequestError, NotAvailableError
from orca.model.nodes.quorum import QuorumReply
from orca.model.services.views import StatusReply
from orca.version import VERSION

DROP_INS: Final = (DROP_IN_NAME, SYSTEM_UNIT_DROP_IN, SYSTEM_SLICE_DROP_IN)


def upgrade_cluster(
    console: Console, hosts: Sequence[Connection], release: Release, timeout_s: float, *, is_confirmed: bool
) -> list[str]:
    """Upgrade the nodes that do not run `release` yet, and return their names. Raises OrcaError."""
    for host in hosts:
        check_platform(host.label, host.survey)
    revived = _revive_stopped(console, hosts, release, timeout_s, is_confirmed=is_confirmed)
    upgraded = _upgrade_running(console, hosts, release, timeout_s, is_confirmed=is_confirmed)
    # An old gate may have ended since the last upgrade, so this also runs when there was nothing to do.
    on_each(hosts, lambda host: host.call(releases.remove_unused, release.name))
    return [*revived, *upgraded]


def _revive_stopped(
    console: Console, hosts: Sequence[Connection], release: Release, timeout_s: float, *, is_confirmed: bool
) -> list[str]:
    """Start the nodes that are down and whose release is too old or no longer loads. Return their names."""
    states = on_each(hosts, read_state)
    labels = hosts_to_revive(states, VERSION)
    stopped = [host for host in hosts if host.label in labels]
    if not stopped:
        return []
    check_revival(states, VERSION)
    plan = [_describe_stopped(host.label, states[host.label]) for host in stopped]
    confirm(console, [*plan, f"Start Orca {release.name} there, with the same data."], is_confirmed=is_confirmed)

    deliver_release(console, stopped, release)
    take_over(hosts, states)
    # They start together, because a node may need the others for its quorum.
    on_each(stopped, lambda host: host.call(trial.restart_into, release.name, UNIT_FILE.name, *DROP_INS))

    def problem() -> str:
        try:
            return quorum_risk(ask_node(stopped[0], "/v1/quorum?from_leader=true", QuorumReply))
        except HostStepError as error:
            return error.message

    wait_out(console, problem, timeout_s)  # if it lasts, the next steps report it
    return [read_state(host).name for host in stopped]


def _describe_stopped(host: str, state: NodeState) -> str:
    if state.is_stranded:
        return f"The node on {host} is down, because its release no longer loads."
    return f"The node on {host} is stopped, and has Orca {state.version or 'of an unknown version'}."


def _upgrade_running(
    console: Console, hosts: Sequence[Connection], release: Release, timeout_s: float, *, is_confirmed: bool
) -> list[str]:
    states = on_each(hosts, read_state)
    check_hosts(states, VERSION)
    quorum = ask_node(hosts[0], "/v1/quorum", QuorumReply)
    check_members(states, quorum)
    outdated = [host for host in hosts if states[host.label].release != release.name]
    outdated.sort(key=lambda host: states[host.label].node == quorum.leader)  # for only one election
    packages = _missing_packages(console, hosts, states)
    if not (outdated or packages):
        return []
    plan = [f"Install {', '.join(names)} on {host.label}." for host, names in packages.items()]
    if outdated:
        plan.append(f"Upgrade to Orca {release.name}, in this order; containers keep running:")
    for host in outdated:
        state = states[host.label]
        plan.append(f"  {state.name} ({host.label}), from {state.release or state.version}")
    if outdated and quorum.wanted < 3:
        plan.append("The cluster has one voter, so it accepts no changes while that node restarts.")
    confirm(console, plan, is_confirmed=is_confirmed)
    on_each(list(packages), lambda host: install_packages(console, host, packages[host]))
    if not outdated:
        return []
    deliver_release(console, outdated, release)
    take_over(hosts, states)

    def stage(host: Connection) -> None:
        unit = states[host.label].unit
        host.call(programs.write_setting, str(exemption_path(unit)), exemption_text(unit))
        host.call(trial.stage, release.name)

    on_each(outdated, stage)
    before = ask_node(hosts[0], "/v1/status", StatusReply)
    _wait_until_healthy(console, hosts, before, timeout_s)
    for host in outdated:
        console.note(f"{host.label}: restarting the node")
        host.call(trial.switch, release.name, timeout_s, *DROP_INS)
        _wait_until_healthy(console, hosts, before, timeout_s)
        console.note(f"{host.label}: upgraded")
    return [states[host.label].name for host in outdated]


def _missing_packages(
    console: Console, hosts: Sequence[Connection], states: dict[str, NodeState]
) -> dict[Connection, tuple[str, ...]]:
    """Return what this release needs on each host. A running node has the engine that it wants, or none."""
    missing = {}
    for host in hosts:
        is_witness = states[host.label].is_witness
        if not is_witness and (warning := btrfs_warning(host.label, host.survey)):
            console.note(warning, "yellow")
        try:
            missing[host] = packages_to_install(host.label, host.survey, needs_docker=False, is_witness=is_witness)
        except InvalidRequestError as error:
            console.note(f"warning: {error.message}; install these by hand", "yellow")
    return {host: names for host, names in missing.items() if names}


def _wait_until_healthy(console: Console, hosts: Sequence[Connection], before: StatusReply, timeout_s: float) -> None:
    def problem_on(host: Connection) -> str:
        try:
            risk = quorum_risk(ask_node(host, "/v1/quorum?from_leader=true", QuorumReply))
            status = ask_node(host, "/v1/status", StatusReply)
            return risk or service_regression(before, status) or second_copy_risk(status)
        except HostStepError as error:
            return error.message

    if problem := wait_out(console, lambda: next(filter(None, on_each(hosts, problem_on).values()), ""), timeout_s):
        raise NotAvailableError(
            f"stopped the upgrade: {problem}",
            hint="see `orca doctor`, then repeat the command; nodes of both releases work together meanwhile",
        )
