"""Build the container create request for a workload. Never blocks.

Field names follow "ContainerCreate" in the Docker Engine API.
"""

import math
import re
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

import msgspec

from node.runtime.docker.container.mount_request import mount_fields
from node.runtime.docker.container.options_request import apply_options
from node.runtime.docker.errors import require_user_labels
from node.runtime.docker.network.request import docker_networks, endpoint_body, link_list
from node.runtime.docker.ownership import (
    LABEL_ALLOCATION,
    LABEL_CLUSTER,
    LABEL_FENCE,
    LABEL_NETWORK_DEFINITIONS,
    LABEL_NETWORKS,
    LABEL_NODE,
    LABEL_PORTS,
    LABEL_PROJECT,
    LABEL_REVISION,
    LABEL_SERVICE,
    LABEL_SLOT,
    LABEL_TEMPLATE,
    OPTIONAL_LABELS,
)
from node.runtime.interface import Workload
from orca.errors import InvalidRequestError
from orca.model.ids import ClusterId, NodeId
from orca.model.sources.bundle_labels import with_bundle_labels
from orca.model.sources.sent_files import with_files_labels
from orca.model.spec.compose_labels import container_labels, is_from_compose
from orca.model.spec.connectivity import SERVICE_PREFIX, definition_of, network_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, ServiceSpec

_TAGGED: Final = re.compile(r":[^/]+$")


def normalised_image(image: str) -> str:
    """Add the default tag if `image` has none: `nginx` becomes `nginx:latest`."""
    if "@" in image or _TAGGED.search(image):
        return image
    return f"{image}:latest"


def split_image(image: str) -> tuple[str, str]:
    """Split a normalised name into repository and tag or digest."""
    if "@" in image:
        repository, _, digest = image.partition("@")
        return _TAGGED.sub("", repository), digest
    repository, _, tag = image.rpartition(":")
    return repository, tag


def container_name(workload: Workload) -> str:
    """Return the name under which a container is created, with replicas numbered from 1."""
    return f"orca-{workload.spec.project}-{workload.spec.name}-{workload.slot + 1}-{workload.allocation}"


def networks_of(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the Docker names of the spec's networks, in order and without duplicates."""
    return tuple(docker_networks(spec))


def instance_filter(cluster: ClusterId, node: NodeId) -> list[str]:
    """Return the label filter that matches exactly this node's containers."""
    return [f"{LABEL_CLUSTER}={cluster}", f"{LABEL_NODE}={node}", LABEL_ALLOCATION]


def endpoints_of(
    workload: Workload, networks: tuple[str, ...], addresses: Mapping[str, str] = MappingProxyType({})
) -> dict[str, dict[str, Any]]:
    """Return the replica's settings in each of `networks`, the actual names of the spec's, with static `addresses`."""
    spec = workload.spec
    keys = docker_networks(spec).values()
    endpoints = {name: endpoint_body(spec, key, workload.slot) for name, key in zip(networks, keys, strict=False)}
    for name, address in addresses.items():
        if address:
            endpoints[name].setdefault("IPAMConfig", {})["IPv4Address"] = address
    return endpoints


def create_body(
    workload: Workload,
    networks: tuple[str, ...],
    volumes: Mapping[str, str] = MappingProxyType({}),
    *,
    has_init: bool,
    addresses: Mapping[str, str] = MappingProxyType({}),
) -> dict[str, Any]:
    """Build the create request; `networks` and `volumes` give the Docker names of those in the spec.

    A volume missing from `volumes` gets its default name. Only the first network is included, because engines before
    API 1.44 accept just one; the rest are connected later. Raises InvalidRequestError for an unsupported spec.
    """
    spec = workload.spec
    source = spec.source
    if not isinstance(source, ContainerImage):
        raise InvalidRequestError(f"{workload.service} is a Wasm module; Docker runs container images")
    first = dict(list(endpoints_of(workload, networks, addresses).items())[:1])
    mode = network_of(spec).mode
    body: dict[str, Any] = {
        "Image": normalised_image(source.image),
        "Env": [f"{key}={value}" for key, value in workload.environment.items()],
        "AttachStdout": True,
        "AttachStderr": True,
        "Labels": _labels(workload, networks),
        "ExposedPorts": {f"{port.port}/{port.protocol.value}": {} for port in spec.ports},
        # The image's HEALTHCHECK would cost an exec per check; the node runs its own probes.
        "Healthcheck": {"Test": ["NONE"]},
        "StopTimeout": math.ceil(spec.stop_timeout_s),
        "HostConfig": _host_config(workload, source, networks, volumes, has_init=has_init),
        "NetworkingConfig": {"EndpointsConfig": first},
    }
    optional = {
        "Cmd": None if source.command is None else list(source.command),
        "Entrypoint": None if source.entrypoint is None else list(source.entrypoint),
        "MacAddress": next((one.get("MacAddress") for one in first.values()), None),  # its place before API 1.44
    }
    body.update({key: value for key, value in optional.items() if value is not None})
    if mode.startswith(SERVICE_PREFIX):
        del body["ExposedPorts"]  # Docker rejects them in another container's network
    elif mode == "bridge":
        body["HostConfig"]["Links"] = link_list(spec)
    apply_options(body, source)
    if (attachment := workload.attachment) is not None:
        body.update(Tty=attachment.tty, OpenStdin=attachment.stdin, StdinOnce=attachment.stdin)
        # A dump would fill the disk, and every viewer could read it.
        body["HostConfig"]["LogConfig"] = {"Type": "none", "Config": {}}
        if attachment.tty:
            body["HostConfig"]["ConsoleSize"] = [attachment.rows, attachment.columns]
    return body


def _labels(workload: Workload, networks: tuple[str, ...]) -> dict[str, str]:
    spec = with_bundle_labels(with_files_labels(workload.spec, {}), {})
    require_user_labels(spec.labels)
    definitions = [definition_of(spec, network) for network in docker_networks(spec).values()]
    return {
        **container_labels(spec, workload.slot, is_one_off=is_run(spec)),
        **OPTIONAL_LABELS,
        LABEL_CLUSTER: str(workload.cluster),
        LABEL_NODE: str(workload.node),
        LABEL_ALLOCATION: str(workload.allocation),
        LABEL_SERVICE: str(workload.service),
        LABEL_REVISION: str(workload.revision),
        LABEL_TEMPLATE: workload.template,
        LABEL_SLOT: str(workload.slot + 1),
        LABEL_PROJECT: str(spec.project),
        # Stored on the container, so that it can be reached after adoption without its spec.
        LABEL_PORTS: ",".join(f"{port.port}/{port.protocol.value}" for port in spec.ports),
        LABEL_NETWORKS: ",".join(networks),
        **({LABEL_NETWORK_DEFINITIONS: msgspec.json.encode(definitions).decode()} if spec.network else {}),
        **({} if workload.fence is None else {LABEL_FENCE: str(workload.fence)}),
    }


def has_chosen_init(spec: ServiceSpec) -> bool:
    """Return whether the spec's init is what its file says, and not a default that gives way where it would do harm."""
    return is_from_compose(spec) and spec.postgres is None


def _init_can_signal(source: ContainerImage) -> bool:
    """Without CAP_KILL, init cannot signal a server that has switched users. It exits, which kills that uncleanly."""
    added, dropped = ({one.upper().removeprefix("CAP_") for one in caps} for caps in (source.cap_add, source.cap_drop))
    can_kill, can_switch = (one in added or not dropped & {one, "ALL"} for one in ("KILL", "SETUID"))
    return source.privileged or can_kill or not can_switch


def _host_config(
    workload: Workload,
    source: ContainerImage,
    networks: tuple[str, ...],
    volumes: Mapping[str, str],
    *,
    has_init: bool,
) -> dict[str, Any]:
    spec, resources = workload.spec, workload.spec.resources
    bindings: dict[str, list[dict[str, str]]] = {}
    for port in spec.ports:
        if port.host_port is not None and not spec.is_relayed(port):
            binding = {"HostIp": port.host_ip, "HostPort": str(port.host_port)}
            bindings.setdefault(f"{port.port}/{port.protocol.value}", []).append(binding)
    config: dict[str, Any] = {
        "NetworkMode": networks[0] if networks else network_of(spec).mode or "none",
        "PortBindings": bindings,
        "RestartPolicy": {"Name": "no"},
        **mount_fields(workload, volumes),
        "LogConfig": {
            "Type": "json-file",
            "Config": {"max-size": str(int(spec.log.file_bytes_max)), "max-file": str(spec.log.files_max)},
        },
        "Privileged": source.privileged,
        "ReadonlyRootfs": source.read_only,
        "CapAdd": list(source.cap_add),
        "CapDrop": list(source.cap_drop),
        "Ulimits": [{"Name": limit.name, "Soft": limit.soft, "Hard": limit.hard} for limit in source.ulimits],
        "ExtraHosts": list(source.extra_hosts),
        "Init": source.init and has_init and (has_chosen_init(spec) or _init_can_signal(source)),
    }
    if resources.cpu_milli is not None:
        config["NanoCpus"] = int(resources.cpu_milli) * 1_000_000
    if resources.memory_bytes is not None:
        config["Memory"] = int(resources.memory_bytes)
        if not is_from_compose(spec):
            # Without a swap limit, the engine allows the same amount again in swap.
            config["MemorySwap"] = config["Memory"]
    if resources.pids_max is not None:
        config["PidsLimit"] = resources.pids_max
    if workload.gpus:
        devices = {"Driver": "nvidia", "DeviceIDs": list(workload.gpus), "Capabilities": [["gpu"]]}
        config["DeviceRequests"] = [devices]
    return config
