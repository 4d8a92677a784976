"""Reboot hosts one at a time. Each node hands over its roles itself, as at any shutdown."""

import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import urlencode

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.cli.servers.connection import Connection, HostStepError
from orca.cli.servers.hosts import ask_node, confirm, on_each, take_over, wait_out
from orca.cli.servers.reboot_plan import (
    check_keeps_quorum,
    check_rebootable,
    database_risk,
    describe_interruptions,
    lost_runtime,
    project_risk,
    second_copy_risk,
    stopping_node,
)
from orca.cli.servers.remote import power
from orca.cli.servers.remote.daemon import NodeState
from orca.cli.servers.upgrade_plan import quorum_risk, service_regression
from orca.errors import ForbiddenError, NodeUnreachableError, NotAvailableError, OrcaError
from orca.messages.move_warnings import move_warnings
from orca.model.nodes.loss import NodeLoss, NodeLossReply
from orca.model.nodes.quorum import QuorumReply
from orca.model.services.views import NodeView, StatusReply

_CHECK_S: Final = 10.0
"""Time for a passing problem to end before the first reboot."""
_RECONNECT_S: Final = 6.0
"""A firewall's rate limit, such as `ufw limit`, blocks a client that connects six times in 30 seconds."""


class RollingReboot:
    """Reboots `hosts`, the leader's last. `is_forced` accepts a loss of the quorum. Methods raise OrcaError."""

    def __init__(
        self,
        console: Console,
        hosts: Sequence[Connection],
        states: dict[str, NodeState],
        timeout_s: float,
        *,
        is_forced: bool,
    ) -> None:
        self._console, self._timeout_s, self._is_forced = console, timeout_s, is_forced
        self._states = states
        check_rebootable(self._states)
        on_each(hosts, lambda host: host.call(power.check_starts_at_boot, self._states[host.label].unit))
        leader = ask_node(hosts[0], "/v1/quorum", QuorumReply).leader
        self._hosts = sorted(hosts, key=lambda host: self._states[host.label].node == leader)

    def run(self, *, is_confirmed: bool) -> list[str]:
        """Show the plan, reboot the hosts, and return their nodes' names."""
        self._wait_until_spare(self._hosts[0])
        plan = ["Reboot one host at a time, in this order:"]
        for host in self._hosts:
            plan.append(f"  {self._states[host.label].name} ({host.label})")
            plan += [f"    {line}" for line in describe_interruptions(self._predict_loss(host))]
        status = ask_node(self._hosts[0], "/v1/status", StatusReply)
        nodes = [state.node for state in self._states.values()]
        for warning in move_warnings(status.failover, status.services, nodes):
            self._console.warning(clean(warning))
        confirm(self._console, plan, is_confirmed=is_confirmed)
        take_over(self._hosts, self._states)
        names = [self._states[host.label].name for host in self._hosts]
        for index, host in enumerate(self._hosts):
            try:
                self._reboot(host)
            except OrcaError:
                if index:
                    self._console.note(f"already rebooted: {', '.join(names[:index])}")
                if names[index + 1 :]:
                    self._console.note(f"not rebooted: {', '.join(names[index + 1 :])}")
                raise
        return names

    def _reboot(self, host: Connection) -> None:
        self._wait_until_spare(host)
        self._predict_loss(host)
        before, node = ask_node(host, "/v1/status", StatusReply), ask_node(host, "/v1/node", NodeView)
        boot = host.survey.boot
        self._console.note(f"{host.label}: rebooting")
        with suppress(NodeUnreachableError):  # the shutdown may close the connection before the response
            host.call(power.reboot)
        if problem := wait_out(self._console, lambda: self._why_not_booted(host, boot), self._timeout_s):
            raise NotAvailableError(
                f"{host.label} is not back after {self._timeout_s:.0f} s: {problem}",
                hint="look at its console; once it is back, name the remaining nodes in `orca nodes reboot`",
            )
        if problem := wait_out(self._console, lambda: self._why_not_back(host, before, node), self._timeout_s):
            raise NotAvailableError(
                f"{host.label} has rebooted, but the cluster has not recovered: {problem}",
                hint="see `orca doctor`, and `journalctl -b` on that host; then name the remaining nodes in "
                "`orca nodes reboot`",
            )
        self._console.note(f"{host.label}: is back")

    def _predict_loss(self, host: Connection) -> NodeLoss:
        query = urlencode({"node": self._states[host.label].node})
        (loss,) = ask_node(host, f"/v1/doctor/if-lost?{query}", NodeLossReply).nodes
        if not self._is_forced:
            check_keeps_quorum(loss)
        return loss

    def _wait_until_spare(self, host: Connection) -> None:
        wait_out(self._console, lambda: self._copy_in_progress(host), self._timeout_s)
        if problem := wait_out(self._console, lambda: self._cluster_risk(host), _CHECK_S):
            raise NotAvailableError(
                f"the cluster cannot spare {self._states[host.label].name} now: {problem}",
                hint="it was not rebooted; see `orca doctor`",
            )

    def _copy_in_progress(self, host: Connection) -> str:
        """Describe a second copy that is worth waiting for, because its server is back; empty if there is none."""
        with suppress(HostStepError):
            if not quorum_risk(ask_node(host, "/v1/quorum?from_leader=true", QuorumReply)):
                return second_copy_risk(ask_node(host, "/v1/status", StatusReply))
        return ""

    def _cluster_risk(self, host: Connection) -> str:
        try:
            quorum = ask_node(host, "/v1/quorum?from_leader=true", QuorumReply)
            status = ask_node(host, "/v1/status?consistency=linearizable", StatusReply)
        except HostStepError as error:
            return error.message
        nodes = [state.node for state in self._states.values()]
        return (
            quorum_risk(quorum) or stopping_node(status) or database_risk(status, nodes) or project_risk(status, nodes)
        )

    def _why_not_booted(self, host: Connection, previous_boot: str) -> str:
        time.sleep(_RECONNECT_S)
        try:
            host.reconnect()
        except (NodeUnreachableError, ForbiddenError) as error:
            return error.message
        return f"{host.label} has not shut down yet" if host.survey.boot == previous_boot else ""

    def _why_not_back(self, host: Connection, before: StatusReply, node_before: NodeView) -> str:
        try:
            status, node = ask_node(host, "/v1/status", StatusReply), ask_node(host, "/v1/node", NodeView)
        except HostStepError as error:
            return error.message
        if node.facts.id != node_before.facts.id:
            return f"{host.label} now runs another node; check that its data directory is mounted"
        regression = lost_runtime(node_before.facts, node.facts) or service_regression(before, status)
        return self._cluster_risk(host) or regression
