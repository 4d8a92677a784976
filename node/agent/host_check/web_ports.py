"""Find out who has ports 80 and 443, and whether the host's firewall closes the ingress."""

import shlex
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import psutil
import trio

from node.ingress.web_ports import WebPorts
from node.network.firewall.closed_ports import HostPorts
from node.network.firewall.host_rules import read_filter
from orca.errors import RuntimeUnavailableError
from orca.model.events import Severity
from orca.model.monitoring.doctor import Finding
from orca.model.spec.ingress import RelayedPort

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

LIST_S: Final = 1.0


async def firewall_findings(name: str, ports: Sequence[int]) -> dict[int, Finding]:
    """Return a finding for each of `ports` that the host's rules close to clients."""
    found: dict[int, Finding] = {}
    if not ports:
        return found
    with suppress(RuntimeUnavailableError, ValueError):  # the client's connection still tests them
        firewall = HostPorts(await read_filter(name, 4), (), 4)
        for port in ports:
            if closed := firewall.blocked(RelayedPort(listen=port, port=port)):
                message = f"takes no clients on port {port}: {closed.reason}"
                mend = f"on {name}: {closed.fix}; also check the provider's firewall"
                found[port] = Finding(severity=Severity.WARNING, subject=name, message=message, mend=mend)
    return found


async def holder_findings(name: str, web_ports: WebPorts, docker: DockerRuntime | None) -> list[Finding]:
    """Say who has each port that the ingress lacks, and how to hand it over."""
    found = []
    for port, scheme in web_ports.schemes.items():
        if web_ports.has(port):
            continue
        holder, release = await _describe_holder(port, docker)
        opened = web_ports.current.by_scheme.get(scheme)
        instead = "has no other" if opened is None else f"uses {opened.view.port}"
        record = shlex.quote(str(web_ports.record_path(port)))
        if web_ports.is_left(port):
            severity, message = Severity.INFO, f"leaves port {port} to {holder}, so its ingress {instead}"
            mend = f"to hand it over, {release}run `echo ingress > {record}`"
        else:
            severity, message = Severity.ERROR, f"has lost port {port} to {holder}, so its ingress {instead}"
            mend = f"{release}the ingress takes the port back. To leave it there, run `echo other > {record}`"
        found.append(Finding(severity=severity, subject=name, message=message, mend=f"on {name}: {mend}"))
    return found


async def _describe_holder(port: int, docker: DockerRuntime | None) -> tuple[str, str]:
    """Return who listens on `port`, and the start of a sentence that says how to free it."""
    publisher = None
    if docker is not None:
        with suppress(RuntimeUnavailableError), trio.move_on_after(LIST_S):
            publisher = await docker.publisher_of(port)

    if publisher is not None and publisher.service:
        return f"the service {publisher.service}", "give that service a domain instead of this host port, and then "
    if publisher is not None and publisher.compose_project:
        release = "run `orca deploy --adopt` with that project's files. Or else remove the port from them, and then "
        return f"the Compose project {publisher.compose_project}", release
    holder = f"the container {publisher.name}" if publisher else await trio.to_thread.run_sync(_program_at, port)
    if not holder:
        return "another program (none listens there now)", "see that the node may bind it and nothing needs it, and "
    return holder, "move what it serves there to Orca or to another port, and then "


def _program_at(port: int) -> str:
    with suppress(psutil.Error):
        for listener in psutil.net_connections("tcp"):
            if listener.status == psutil.CONN_LISTEN and listener.laddr and listener.laddr.port == port:
                if listener.pid == 1:  # which nobody should be told to stop
                    return "a socket unit (see `systemctl list-sockets`)"
                return psutil.Process(listener.pid).name() if listener.pid else "another user's program"
    return ""
