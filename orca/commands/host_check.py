"""The client's part of the host check: connect to each node's ingress from outside its host."""

import errno
import socket
import subprocess
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from orca.client.ssh import SshDestination, ssh_argv
from orca.model.events import Severity
from orca.model.monitoring.doctor import Finding, NodeReport

CONNECT_S: Final = 4.0
_PARALLEL_MAX: Final = 32


def unreachable_ports(reports: Sequence[NodeReport], destinations: Mapping[str, SshDestination]) -> list[Finding]:
    """Return a finding for each port that its host leaves open, but that this machine cannot reach. Blocks.

    `destinations` has the SSH addresses by node ID.
    """
    with ThreadPoolExecutor(_PARALLEL_MAX) as pool:
        probes = [
            pool.submit(_probe, report, port, destinations.get(report.node))
            for report in reports
            if report.host is not None
            for port in report.host.open_ports
        ]
    return [finding for probe in probes if (finding := probe.result())]


def _probe(report: NodeReport, port: int, destination: SshDestination | None) -> Finding | None:
    assert report.host is not None, "it has named the port"
    public = [address for address in report.host.public_addresses if ":" not in address]
    address = public[0] if public else _direct_address(destination)
    if not address or not (problem := _connect(address, port)):
        return None

    programs = " and ".join(dict.fromkeys(firewall.program for firewall in report.host.firewalls or ()))
    own_rules = f", and check that {programs} on {report.name} admits this machine" if programs else ""
    return Finding(
        severity=Severity.WARNING,
        subject=report.name,
        message=f"cannot be reached from this machine on port {port} of {address}: {problem}",
        mend=f"allow TCP port {port} in the provider's firewall, or forward it in the router{own_rules}",
    )


def _direct_address(destination: SshDestination | None) -> str:
    """Return the host that `ssh` connects to; empty if it goes through a proxy, as this machine then cannot."""
    if destination is None:
        return ""
    program, *arguments = ssh_argv(destination, "true")
    with suppress(OSError, subprocess.SubprocessError):
        command = [program, "-G", *arguments]
        done = subprocess.run(command, input="", capture_output=True, text=True, timeout=CONNECT_S, check=True)  # noqa: S603
        settings = dict(line.partition(" ")[::2] for line in done.stdout.splitlines())
        if settings.keys().isdisjoint({"proxyjump", "proxycommand"}):
            return settings.get("hostname", "")
    return ""


def _connect(address: str, port: int) -> str:
    """Return why a connection failed; empty if it worked, or if the cause is on this machine."""
    try:
        socket.create_connection((address, port), CONNECT_S).close()
    except OSError as error:
        is_local = isinstance(error, socket.gaierror) or error.errno == errno.ENETUNREACH
        return "" if is_local else (error.strerror or "timed out").lower()
    return ""
