"""Decide which host creates the cluster and what its nodes are called. Never blocks."""

import itertools
import re
from collections.abc import Collection, Mapping

from orca.cli.servers.prerequisites import Survey
from orca.cli.servers.remote.daemon import NodeState
from orca.errors import ConflictError


def choose_first_host(states: Mapping[str, NodeState], surveys: Mapping[str, Survey]) -> str:
    """Return the host that `orca init` starts with, and that the others join. Raises ConflictError.

    A cluster is created only if no host has a trace of one. An existing one gains only the hosts that it was created
    for, so that naming a host of another cluster by mistake extends nothing.
    """
    used = [host for host, state in states.items() if state.has_data]
    if not used:
        return next(iter(states))
    first = max(used, key=lambda host: (states[host].is_running, bool(states[host].founded_for)))
    if not (states[first].is_running or states[first].founded_for):
        raise _stopped(first, states[first])
    check_can_join({host: state for host, state in states.items() if host != first}, states[first].cluster)
    expected = {identity for state in states.values() for identity in state.founded_for}
    if strangers := [host for host in states if host not in used and surveys[host].identity not in expected]:
        raise ConflictError(
            f"{first} already belongs to a cluster",
            hint=f"leave it out to create a new cluster; to extend its cluster, run `orca init {' '.join(used)}` and "
            f"then `orca nodes add {' '.join(strangers)}`",
        )
    return first


def check_can_join(states: Mapping[str, NodeState], cluster: str) -> None:
    """Raise ConflictError unless each host is unused, or has joined `cluster` or begun to."""
    for host, state in states.items():
        if not state.has_data or (cluster and state.cluster == cluster):
            continue
        if not state.cluster:
            raise _stopped(host, state)
        raise ConflictError(
            f"{host} belongs to another cluster, {state.cluster}",
            hint=f"to reuse it, run `orca leave` and `orca system uninstall` there and move {state.data_dir} away",
        )


def check_not_removed(states: Mapping[str, NodeState], members: Collection[str]) -> None:
    """Raise ConflictError if a host runs a node whose ID is not among `members`."""
    for host, state in states.items():
        if state.is_running and state.node not in members:
            raise ConflictError(
                f"the node on {host} is no longer a member of the cluster",
                hint=f"to reuse the host, run `orca system uninstall` there and move {state.data_dir} away",
            )


def host_name(survey: Survey) -> str:
    """Return the hostname in the form of a node's name."""
    return re.sub(r"[^a-z0-9]+", "-", survey.hostname.partition(".")[0].lower())[:56].strip("-") or "node"


def node_names(
    states: Mapping[str, NodeState], surveys: Mapping[str, Survey], taken: Collection[str]
) -> dict[str, str]:
    """Name each node after its host. Fresh servers often have the same hostname; those get a number."""
    names = {host: state.name for host, state in states.items() if state.name}
    for host in states:
        if host not in names:
            base = host_name(surveys[host])
            numbered = (base if number == 1 else f"{base}-{number}" for number in itertools.count(1))
            names[host] = next(name for name in numbered if name not in taken and name not in names.values())
    return names


def _stopped(host: str, state: NodeState) -> ConflictError:
    if state.has_unit and not (state.cluster or state.is_stranded):
        return ConflictError(
            f"orca.service is installed on {host}, but its node is not running",
            hint="start it with `systemctl start orca`, or remove it with `orca system uninstall`",
        )
    return ConflictError(
        f"{host} has the data of a node that is not running, in {state.data_dir}",
        hint="start that node, or name the other hosts of its cluster too; to start afresh, move the directory away",
    )
