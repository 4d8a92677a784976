"""Decide whether a cluster may be upgraded, and whether its next node may restart. Never blocks."""

from collections.abc import Mapping
from typing import Final

from orca.cli.servers.remote.daemon import NodeState
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError
from orca.model.nodes.members import MemberState
from orca.model.nodes.quorum import QuorumReply, QuorumRole
from orca.model.services.views import StatusReply
from orca.release import check_node_release, is_too_old, version_numbers

DOWN_HINT: Final = "bring every node back, or remove a lost one with `orca nodes rm`; then repeat the command"
_LAG_MAX: Final = 16
"""A busy cluster always has some entries in flight."""
_CONTACT_MS_MAX: Final = 3000


def check_hosts(states: Mapping[str, NodeState], version: str) -> None:
    """Raise OrcaError unless the hosts run nodes of one cluster that can move to `version`."""
    # This comes first, because half of a cluster may be down while its user follows the steps in that error.
    for host, state in states.items():
        if state.is_running:
            check_node_release(host, state.version)

    first = next(iter(states))
    for host, state in states.items():
        if not state.is_running:
            raise NotAvailableError(f"no node is running on {host}", hint=DOWN_HINT)
        if state.cluster != states[first].cluster:
            raise ConflictError(f"{first} and {host} belong to different clusters", hint="upgrade one at a time")
        _check_no_downgrade(host, state, version)
        if not state.unit:
            raise ConflictError(
                f"the node on {host} does not run as root in a system unit",
                hint="upgrade it by hand, or stop it and run `orca up --install` as root with the same options",
            )


def hosts_to_revive(states: Mapping[str, NodeState], version: str) -> list[str]:
    """Return the hosts whose stopped nodes start with `version` directly, instead of moving to it while they run.

    Those are the stranded ones. If a stopped node is too old to run beside `version`, they are all stopped ones.
    """
    stopped = {host: state for host, state in states.items() if state.has_unit and not state.is_running}
    if not any(is_too_old(state.version) for state in stopped.values()):
        return [host for host, state in stopped.items() if state.is_stranded]

    for host, state in stopped.items():
        _check_no_downgrade(host, state, version)
    return list(stopped)


def _check_no_downgrade(host: str, state: NodeState, version: str) -> None:
    if version_numbers(state.version) > version_numbers(version):
        raise ConflictError(
            f"cannot downgrade {host} from Orca {state.version} to {version}",
            hint=f"install Orca {state.version} or later on this machine",
        )


def check_revival(states: Mapping[str, NodeState], version: str) -> None:
    """Raise OrcaError unless the stopped nodes may start with `version`, as far as the running ones show."""
    running = {host: state for host, state in states.items() if state.is_running}
    if running:
        check_hosts(running, version)
    if len({state.cluster for state in states.values() if state.cluster}) > 1:
        raise ConflictError(f"{', '.join(states)} belong to different clusters", hint="upgrade one at a time")


def check_members(states: Mapping[str, NodeState], quorum: QuorumReply, command: str = "orca upgrade") -> None:
    """Raise OrcaError unless every member is on one of the hosts that `command` has reached."""
    reached = {state.node for state in states.values()}
    absent = [one for one in quorum.members if one.id not in reached]
    if down := [one.name for one in absent if one.state is not MemberState.ALIVE]:
        raise NotAvailableError(f"cannot run `{command}` while a node is down: {', '.join(down)}", hint=DOWN_HINT)
    if absent:
        raise InvalidRequestError(
            f"no SSH address is known for {', '.join(one.name for one in absent)}",
            hint=f"name the host of every node: {command} USER@HOST...",
        )


def quorum_risk(quorum: QuorumReply) -> str:
    """Return why no node should restart now, given the leader's view; empty if one may."""
    if quorum.leader is None or not quorum.has_quorum:
        return "the cluster has no quorum"
    for one in quorum.members:
        if one.state is not MemberState.ALIVE:
            return f"the node {one.name} is {one.state.value if one.state else 'not reachable'}"
        is_behind = one.lag is None or one.lag > _LAG_MAX or (one.contact_age_ms or 0) > _CONTACT_MS_MAX
        if one.role is QuorumRole.VOTER and is_behind:
            return f"the voter {one.name} has not caught up with the leader"
    if quorum.voters_alive < sum(one.role in {QuorumRole.LEADER, QuorumRole.VOTER} for one in quorum.members):
        return "a voter cannot store changes"
    return ""


def service_regression(before: StatusReply, now: StatusReply) -> str:
    """Describe a service that has lost ready replicas which it still needs; empty if there is none."""
    was_ready = {one.id: one.ready for one in before.services}
    for one in now.services:
        if not (one.is_job or one.is_stopped or one.sleeps) and one.ready < min(one.replicas, was_ready.get(one.id, 0)):
            return f"{one.id} has {one.ready} ready replicas, down from {was_ready[one.id]}"
    return ""
