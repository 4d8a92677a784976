"""Run the parts of the host check."""

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import trio

from node.agent.host_check.web_ports import firewall_findings, holder_findings
from node.app_data.pool.prerequisites import missing_prerequisite
from node.feature import NodeContext
from node.ingress.web_ports import WebPorts
from node.network.firewall.host_rules import read_firewalls
from node.proxy.transport.listening_sockets import ANY_IPV4, ANY_IPV6
from orca.model.events import Severity
from orca.model.monitoring.doctor import Finding, HostReport
from orca.model.nodes.facts import NodeFacts

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

RULES_S: Final = 3.0
"""Another program may hold the lock of iptables."""


class HostCheck:
    """`docker` is None on a node without it."""

    def __init__(
        self, context: NodeContext, facts: Callable[[], NodeFacts], web_ports: WebPorts, docker: DockerRuntime | None
    ) -> None:
        self._context = context
        self._facts = facts
        self._web_ports = web_ports
        self._docker = docker

    async def report(self) -> HostReport:
        """Check the host now."""
        facts = self._facts()

        # Only these ports are meant for everyone. A fallback may be closed on purpose, behind the host's own proxy.
        views = self._web_ports.current.views
        on_fallback = {scheme for port, scheme in self._web_ports.schemes.items() if not self._web_ports.has(port)}
        public = [view.port for view in views if view.host in {ANY_IPV4, ANY_IPV6} and view.scheme not in on_fallback]

        firewalls = None
        closed = {}
        with trio.move_on_after(RULES_S):
            firewalls = await read_firewalls()
            closed = await firewall_findings(facts.name, public)
        if facts.is_witness:
            return HostReport(firewalls=firewalls)

        findings = [*closed.values(), *await holder_findings(facts.name, self._web_ports, self._docker)]

        if self._docker is not None:
            from node.agent.host_check.engine import engine_findings  # slow to import

            findings += await engine_findings(facts.name, self._docker, self._context.data_path)
            if os.geteuid() == 0 and (missing := await trio.to_thread.run_sync(missing_prerequisite)):
                message = "cannot store the volumes of a project with failover or history"
                findings.append(Finding(severity=Severity.WARNING, subject=facts.name, message=message, mend=missing))
        return HostReport(
            findings=tuple(findings),
            firewalls=firewalls,
            ingress_ports=tuple(view.port for view in views),
            open_ports=tuple(port for port in public if port not in closed),
            public_addresses=() if facts.ingress is None else facts.ingress.addresses,
        )
