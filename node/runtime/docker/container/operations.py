"""Multi-request container operations, each run as one call in a worker thread.

They do not return to the event loop between requests, so cancelling the caller never leaves one half done.
"""

import posixpath
import time
from typing import TYPE_CHECKING, Any, Final

import msgspec

from node.runtime.docker.container.create_request import container_name, has_chosen_init, instance_filter
from node.runtime.docker.network.networks import ensure_network
from node.runtime.docker.ownership import (
    LABEL_ALLOCATION,
    LABEL_NETWORK_DEFINITIONS,
    LABEL_PROJECT,
    LABEL_SERVICE,
    owner_labels,
)
from node.runtime.docker.volume.legacy_anonymous import keep_image_volumes
from node.runtime.interface import Workload
from orca.model.ids import ClusterId, ProjectName, ServiceId, split_service_id
from orca.model.spec.network_options import PLAIN_NETWORK, NetworkDefinition

if TYPE_CHECKING:
    import docker

INIT_PROGRAMS: Final = frozenset({"init", "systemd", "s6-svscan"})
REMOVAL_POLL_S: Final = 0.1
REMOVAL_POLLS_MAX: Final = 250
_last_config: dict[str, dict[str, Any]] = {}
"""By image ID, which fixes the content. The containerd store is slow to inspect, and replicas come in series."""


def create(
    client: docker.APIClient, workload: Workload, body: dict[str, Any], endpoints: dict[str, dict[str, Any]]
) -> tuple[str, list[str]]:
    """Create the container and connect it to the networks in `endpoints`. Return its ID and the engine's warnings.

    A name conflict can come from an abandoned earlier attempt for the same allocation, whose container is then found by
    label and adopted. If something else has the name, the container is created without one.
    """
    import docker.errors

    if body["HostConfig"]["Init"] and not has_chosen_init(workload.spec) and _has_own_init(client, body):
        body["HostConfig"]["Init"] = False
    try:
        made = _post(client, body, container_name(workload))
    except docker.errors.APIError as error:
        if error.status_code != 409:
            raise
        labels = [*instance_filter(workload.cluster, workload.node), f"{LABEL_ALLOCATION}={workload.allocation}"]
        found = client.containers(all=True, filters={"label": labels})
        if found:
            set_addresses(client, str(found[0]["Id"]), endpoints)
            return str(found[0]["Id"]), []
        made = _post(client, body, None)
    container = str(made["Id"])
    try:
        for network, endpoint in list(endpoints.items())[1:]:
            _connect(client, container, network, endpoint)
    except docker.errors.APIError:
        client.remove_container(container, v=True, force=True)
        raise
    return container, made.get("Warnings") or []


def _has_own_init(client: docker.APIClient, body: dict[str, Any]) -> bool:
    """Return whether the container starts an init system, such as s6-overlay, which runs only as PID 1."""
    image: dict[str, Any] = {}
    if "Entrypoint" not in body:
        image = _image_config(client, body["Image"])
    command = body.get("Entrypoint") or image.get("Entrypoint") or body.get("Cmd") or image.get("Cmd") or [""]
    return posixpath.basename(command[0]) in INIT_PROGRAMS


def _image_config(client: docker.APIClient, image: str) -> dict[str, Any]:
    config = _last_config.get(image) or client.inspect_image(image).get("Config") or {}  # type: ignore[no-untyped-call]
    if image.startswith("sha256:"):
        _last_config.clear()
        _last_config[image] = config
    return config


def _connect(client: docker.APIClient, container: str, network: str, endpoint: dict[str, Any]) -> None:
    addresses = endpoint.get("IPAMConfig") or {}
    client.connect_container_to_network(
        container,
        network,
        aliases=endpoint.get("Aliases"),
        links=[tuple(link.split(":", 1)) for link in endpoint.get("Links") or ()],
        ipv4_address=addresses.get("IPv4Address"),
        ipv6_address=addresses.get("IPv6Address"),
        link_local_ips=addresses.get("LinkLocalIPs"),
        driver_opt=endpoint.get("DriverOpts"),
        mac_address=endpoint.get("MacAddress"),
    )


def remove(client: docker.APIClient, known: str | None, labels: list[str]) -> None:
    """Kill and remove the container `known`, or else all that match `labels`. Missing ones are ignored."""
    import docker.errors

    names = [known] if known else [str(entry["Id"]) for entry in client.containers(all=True, filters={"label": labels})]
    for name in names:
        for _ in range(REMOVAL_POLLS_MAX):
            try:
                client.remove_container(name, v=not keep_image_volumes(client, name), force=True)
            except docker.errors.APIError as error:
                if error.status_code == 404:
                    break
                if error.status_code != 409 or "in progress" not in str(error.explanation):
                    raise
                time.sleep(REMOVAL_POLL_S)  # removal is in progress; this is a worker thread
            else:
                break


def set_addresses(client: docker.APIClient, container: str, endpoints: dict[str, dict[str, Any]]) -> None:
    """Connect a stopped container again wherever it lacks the network or the static address of `endpoints`."""
    inspected = client.inspect_container(container)
    if inspected["State"].get("Running"):
        return
    joined = inspected["NetworkSettings"].get("Networks") or {}
    for network, endpoint in endpoints.items():
        if network not in joined or _static_address(joined[network]) != _static_address(endpoint):
            _disconnect(client, container, network)
            _connect(client, container, network, endpoint)


def _static_address(endpoint: dict[str, Any]) -> str:
    return str((endpoint.get("IPAMConfig") or {}).get("IPv4Address") or "")


def reconnect(client: docker.APIClient, container: str, networks: tuple[str, ...], cluster: ClusterId) -> None:
    """Repair the removed or duplicated networks of a stopped container, and connect it to them."""
    inspected = client.inspect_container(container)
    labels, joined = inspected["Config"]["Labels"], inspected["NetworkSettings"].get("Networks") or {}
    project = ProjectName(labels.get(LABEL_PROJECT, ""))
    _, service = split_service_id(ServiceId(labels.get(LABEL_SERVICE, "")))
    definitions = msgspec.json.decode(labels.get(LABEL_NETWORK_DEFINITIONS) or "[]", type=list[NetworkDefinition])
    for network, definition in zip(networks, definitions or [PLAIN_NETWORK] * len(networks), strict=False):
        ensure_network(client, network, owner_labels(cluster, project), definition)
        _disconnect(client, container, network)
        _connect(client, container, network, joined.get(network) or {"Aliases": [str(service)]})


def _disconnect(client: docker.APIClient, container: str, network: str) -> None:
    import docker.errors

    try:
        client.disconnect_container_from_network(container, network, force=True)
    except docker.errors.APIError as error:
        if error.status_code not in (403, 404, 500):
            raise


def _post(client: Any, body: dict[str, Any], name: str | None) -> dict[str, Any]:
    reply: dict[str, Any] = client.create_container_from_config(body, name)
    return reply
