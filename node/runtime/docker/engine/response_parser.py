"""Parse Docker Engine API responses. Never blocks.

Field names follow "ContainerList", "ContainerInspect", "SystemVersion", "SystemEvents", "ContainerStats", "ImageCreate"
and "ImageBuild".
"""

import datetime
import re
import signal
from functools import lru_cache
from typing import Any, Final

import msgspec

from node.runtime.docker.ownership import (
    LABEL_ALLOCATION,
    LABEL_FENCE,
    LABEL_NETWORKS,
    LABEL_PORTS,
    LABEL_REVISION,
    LABEL_SERVICE,
    LABEL_SLOT,
    LABEL_TEMPLATE,
)
from node.runtime.image_identity import (
    LocalImage,
    declared_healthcheck,
    declared_version,
    declared_volumes,
    fingerprint,
    fingerprint_of_id,
)
from node.runtime.interface import Instance, InstanceState, InstanceStats
from orca.model.ids import AllocationId, LeaseEpoch, ServiceId, SpecRevision
from orca.model.replicas.allocation import Endpoint, PrepareProgress
from orca.model.spec.service import Protocol
from orca.model.units import WallMs

OUT_OF_MEMORY: Final = "out of memory"
API_VERSION_MAX: Final = (1, 44)
"""The newest API version that this package supports."""

_RUNNING: Final = frozenset({"running", "paused", "restarting"})
_EXITED: Final = frozenset({"exited", "dead", "removing"})
_EPOCH: Final = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


class EngineVersion(msgspec.Struct, frozen=True, kw_only=True):
    """The engine's version information.

    `init_binary` is the init process that it runs in containers, and `has_init` whether that is installed.
    """

    version: str
    api_version: str
    has_init: bool
    init_binary: str = "docker-init"


class ListedContainer(msgspec.Struct, frozen=True, kw_only=True):
    """One entry of a container list."""

    container: str
    allocation: AllocationId
    is_running: bool
    networks: tuple[str, ...]
    labels: dict[str, str] = {}
    name: str = ""


class EngineEvent(msgspec.Struct, frozen=True, kw_only=True):
    """An engine event for one of this node's containers."""

    action: str
    container: str
    allocation: AllocationId
    networks: tuple[str, ...] = ()
    exit_code: int = 0
    signal: int = 0
    labels: dict[str, str] = {}


def read_version(reply: dict[str, Any]) -> EngineVersion:
    """Parse the engine's version and choose the API version to use."""
    spoken = min(_number(reply.get("ApiVersion", "1.41")), API_VERSION_MAX)
    lowest = _number(reply.get("MinAPIVersion") or "1.12")
    api = max(spoken, lowest)
    inits = [part for part in reply.get("Components") or () if part.get("Name") == "docker-init"]
    return EngineVersion(
        version=str(reply.get("Version", "")),
        api_version=f"{api[0]}.{api[1]}",
        has_init=bool(inits) and inits[0].get("Version") != "N/A",
    )


def _number(version: str) -> tuple[int, int]:
    major, _, minor = version.partition(".")
    return int(major), int(minor or 0)


def time_ns(text: str) -> int:
    """Convert an RFC 3339 time to Unix nanoseconds; the engine's zero time gives 0."""
    if text.startswith("0001-"):
        return 0
    whole, _, rest = text.partition(".")
    digits = rest.rstrip("Z").partition("+")[0].partition("-")[0]
    seconds = _seconds(whole.rstrip("Z")[:19]) - (0 if text.endswith("Z") else _zone_s(text[19:]))
    return seconds * 10**9 + (int(digits.ljust(9, "0")[:9]) if digits else 0)


@lru_cache(maxsize=64)  # neighbouring log lines share their second
def _seconds(text: str) -> int:
    moment = datetime.datetime.fromisoformat(text).replace(tzinfo=datetime.UTC)
    return int((moment - _EPOCH).total_seconds())


def _zone_s(rest: str) -> int:
    sign = 1 if "+" in rest else -1
    _, mark, zone = rest.partition("+" if sign > 0 else "-")
    if not mark:
        return 0
    hours, _, minutes = zone.partition(":")
    return sign * (int(hours) * 3600 + int(minutes or 0) * 60)


def read_listing(reply: list[dict[str, Any]]) -> tuple[ListedContainer, ...]:
    """Parse a container list, keeping those with an allocation label."""
    return tuple(
        ListedContainer(
            container=str(entry["Id"]),
            allocation=AllocationId(entry["Labels"][LABEL_ALLOCATION]),
            is_running=entry.get("State") in _RUNNING,
            networks=_split(entry["Labels"].get(LABEL_NETWORKS, "")),
            labels=entry["Labels"],
            # The other names are links, as in /app/db.
            name=min(entry.get("Names") or [""], key=lambda name: name.count("/")).removeprefix("/"),
        )
        for entry in reply
        if LABEL_ALLOCATION in (entry.get("Labels") or {})
    )


def read_instance(reply: dict[str, Any]) -> Instance:
    """Convert an inspected container to an `Instance`."""
    labels, state = reply["Config"]["Labels"], reply["State"]
    status = state.get("Status", "")
    shown = (
        InstanceState.RUNNING
        if status in _RUNNING
        else InstanceState.EXITED
        if status in _EXITED
        else InstanceState.CREATED
    )
    started_ns = time_ns(state.get("StartedAt") or "0001-")
    is_oom_killed = bool(state.get("OOMKilled")) and shown is InstanceState.EXITED
    revision, fence = labels.get(LABEL_REVISION, ""), labels.get(LABEL_FENCE, "")
    return Instance(
        allocation=AllocationId(labels[LABEL_ALLOCATION]),
        service=ServiceId(labels.get(LABEL_SERVICE, "")),
        revision=SpecRevision(int(revision) if revision.isdigit() else 0),
        template=labels.get(LABEL_TEMPLATE, ""),
        state=shown,
        started_at_ms=WallMs(started_ns // 10**6) if started_ns else None,
        exit_code=int(state.get("ExitCode", 0)) if shown is InstanceState.EXITED else None,
        is_oom_killed=is_oom_killed,
        detail=OUT_OF_MEMORY if is_oom_killed else str(state.get("Error") or ""),
        fence=LeaseEpoch(int(fence)) if fence.isdigit() else None,
        slot=int(slot) - 1 if (slot := labels.get(LABEL_SLOT, "")).isdigit() else 0,
    )


def read_endpoints(reply: dict[str, Any], owner: dict[str, Any] | None = None) -> tuple[Endpoint, ...]:
    """Return a running container's endpoints, on the first network of itself or of the `owner` of its network."""
    if reply["State"].get("Status") not in _RUNNING:
        return ()
    labels = reply["Config"]["Labels"]
    owner = owner or reply
    joined = owner["NetworkSettings"].get("Networks") or {}
    first = (*_split(owner["Config"]["Labels"].get(LABEL_NETWORKS, "")), *sorted(joined))
    addresses = [joined[name].get("IPAddress") for name in first if name in joined]
    host = next((address for address in addresses if address), "127.0.0.1" if "host" in joined else None)
    if host is None:
        return ()
    ports = [port.partition("/") for port in dict.fromkeys(_split(labels.get(LABEL_PORTS, "")))]
    return tuple(
        Endpoint(port=int(port), host=host, host_port=int(port), protocol=Protocol(protocol))
        for port, _, protocol in ports
    )


def _split(text: str) -> tuple[str, ...]:
    return tuple(part for part in text.split(",") if part)


def read_event(reply: dict[str, Any]) -> EngineEvent | None:
    """Parse a container event; return None if it is not for one of Orca's containers."""
    actor = reply.get("Actor") or {}
    attributes = actor.get("Attributes") or {}
    if reply.get("Type") != "container" or LABEL_ALLOCATION not in attributes:
        return None
    action = str(reply.get("Action", ""))
    code = str(attributes.get("exitCode", "0"))
    number = str(attributes.get("signal", "0"))
    return EngineEvent(
        action="destroy" if action == "remove" else action,  # Podman's name for it
        container=str(actor.get("ID", "")),
        allocation=AllocationId(attributes[LABEL_ALLOCATION]),
        networks=_split(attributes.get(LABEL_NETWORKS, "")),
        exit_code=int(code) if code.isdigit() else 0,
        signal=int(number) if number.isdecimal() else 0,
        labels=attributes,
    )


def read_stop_signal(reply: dict[str, Any]) -> int:
    """Return the number of the signal that `docker stop` sends to an inspected container; 0 if it is unknown."""
    text = (reply["Config"].get("StopSignal") or "TERM").upper().removeprefix("SIG")
    if text.isdecimal():
        return int(text)
    name, *offset = re.split(r"(?=[+-])", text)  # as in RTMIN+3
    return getattr(signal, f"SIG{name}", 0) + sum(map(int, offset))


def read_stats(allocation: AllocationId, at_ms: WallMs, reply: dict[str, Any]) -> InstanceStats:
    """Parse a stats sample. Reclaimable page cache does not count as used memory."""
    memory = reply.get("memory_stats") or {}
    details = memory.get("stats") or {}
    cache = details.get("total_inactive_file", details.get("inactive_file", 0))  # cgroup v1, else v2
    usage = int(memory.get("usage") or 0)
    networks = (reply.get("networks") or {}).values()
    return InstanceStats(
        allocation=allocation,
        at_ms=at_ms,
        cpu_ns=int(((reply.get("cpu_stats") or {}).get("cpu_usage") or {}).get("total_usage") or 0),
        memory_bytes=usage - int(cache) if cache < usage else usage,
        memory_bytes_max=int(memory.get("limit") or 0),
        received_bytes=sum(int(network.get("rx_bytes") or 0) for network in networks),
        sent_bytes=sum(int(network.get("tx_bytes") or 0) for network in networks),
        processes=int((reply.get("pids_stats") or {}).get("current") or 0),
    )


class PullState:
    """Sums the progress of an image's layers."""

    def __init__(self) -> None:
        self._layers: dict[str, tuple[int, int]] = {}

    def take(self, line: dict[str, Any]) -> PrepareProgress | None:
        """Apply a progress line and return the new total, or None if nothing changed."""
        detail, layer = line.get("progressDetail") or {}, str(line.get("id", ""))
        status = str(line.get("status", ""))
        _, known = self._layers.get(layer, (0, 0))
        if status == "Downloading" and detail.get("total"):
            self._layers[layer] = (int(detail.get("current", 0)), int(detail["total"]))
        elif status in ("Download complete", "Pull complete") and known:
            self._layers[layer] = (known, known)
        elif status == "Extracting":
            return self._sum("extracting")
        else:
            return None
        return self._sum("pulling")

    def _sum(self, step: str) -> PrepareProgress:
        current = sum(done for done, _ in self._layers.values())
        return PrepareProgress(step=step, current=current, total=sum(total for _, total in self._layers.values()))


def read_image(reply: dict[str, Any]) -> LocalImage:
    """Parse an "ImageInspect" response."""
    config, platform = reply.get("Config") or {}, f"{reply.get('Os')}/{reply.get('Architecture')}"
    created, tagged = reply.get("Created"), (reply.get("Metadata") or {}).get("LastTagTime")
    layers = tuple((reply.get("RootFS") or {}).get("Layers") or ())
    return LocalImage(
        id=reply["Id"],
        fingerprint=fingerprint(platform, layers, config) or fingerprint_of_id(reply["Id"]),
        layers=layers,
        platform=platform,
        volumes=declared_volumes(config),
        version=declared_version(config.get("Labels")),
        healthcheck=declared_healthcheck(config),
        entrypoint=tuple(config.get("Entrypoint") or ()),
        command=tuple(config.get("Cmd") or ()),
        tags=tuple(tag for tag in reply.get("RepoTags") or () if "@" not in tag),
        digests=tuple(sorted(reply.get("RepoDigests") or ())),
        parent=reply.get("Parent") or "",
        created_at_ms=time_ns(created) // 10**6 if created else 0,
        tagged_at_ms=time_ns(tagged) // 10**6 if tagged else 0,
    )
