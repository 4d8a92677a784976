"""Detect Podman and rootless engines, and reject the replicas that cannot work on them."""

import socket
from collections.abc import Iterable, Mapping
from typing import Any

from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError
from orca.errors import RuntimeFailedError
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.spec.service import ExecCheck, ServiceSpec


def read_engine(system: Mapping[str, Any]) -> ContainerEngine:
    """Parse a "SystemInfo" response. Only Podman adds `BuildahVersion` and `Rootless`."""
    return ContainerEngine(
        is_podman="BuildahVersion" in system,
        is_rootless=bool(system.get("Rootless")) or "name=rootless" in (system.get("SecurityOptions") or ()),
    )


async def detect_engine(calls: SdkPool) -> ContainerEngine:
    """Query the engine. Raises RuntimeUnavailableError."""
    try:
        return read_engine(await calls.query("info", lambda client: client.info()))
    except DockerApiError:
        return ContainerEngine()  # a socket proxy may deny this request


def needs_connections_from_node(spec: ServiceSpec) -> bool:
    """Return whether the node's proxy or probes connect to the container's address."""
    probes = (one for one in (spec.startup, spec.readiness, spec.liveness) if one is not None)
    is_proxied = bool(spec.routes or spec.ingress.tcp or spec.ingress.udp or spec.relayed_ports)
    return is_proxied or any(not isinstance(one.check, ExecCheck) for one in probes)


def require_reachable(engine: ContainerEngine, spec: ServiceSpec, bridges: Iterable[str]) -> None:
    """Raise RuntimeFailedError if a replica on `bridges` would run but never become ready or receive requests."""
    if not engine.is_rootless or not needs_connections_from_node(spec):
        return
    if {name for _, name in socket.if_nameindex()}.isdisjoint(bridges):
        raise RuntimeFailedError(
            f"cannot probe or route to this replica: {engine.network_problem}",
            hint="Run Docker as root on this node, or use only published ports and an `exec` probe.",
        )
