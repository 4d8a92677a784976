"""List the containers that really run.

Docker updates its container list only after it has saved a container's state. One that starts while the disk is full
is therefore listed as created or exited for as long as it runs. An inspection always has the true state.
"""

from typing import TYPE_CHECKING, Any, NamedTuple

from node.runtime.docker.errors import DockerApiError
from node.runtime.docker.network.networks import bridge_name
from node.runtime.docker.ownership import LABEL_ALLOCATION, LABEL_NODE, LABEL_SERVICE
from node.runtime.network_attachment_types import Neighbour, PublishedPort
from orca.model.ids import NodeId, split_service_id
from orca.model.spec.compose_labels import PROJECT_LABEL

if TYPE_CHECKING:
    import docker


class Publisher(NamedTuple):
    """A container that publishes a port. It may be a replica of Orca's `service`, or part of a `compose_project`."""

    name: str
    service: str
    compose_project: str


def publishers(client: docker.APIClient, port: int) -> list[Publisher]:
    """Return the running containers that publish a TCP port on the host. Blocks."""
    found = []
    for entry in client.containers():
        labels = entry.get("Labels") or {}
        if any((bound.get("PublicPort"), bound["Type"]) == (port, "tcp") for bound in entry.get("Ports") or ()):
            name = entry["Names"][0].lstrip("/")
            found.append(Publisher(name, labels.get(LABEL_SERVICE, ""), labels.get(PROJECT_LABEL, "")))
    return found


def running_with_mounts(client: docker.APIClient, filters: dict[str, Any] | None = None) -> list[dict[str, Any]]:
    """Return the list entries of the running or paused containers that have mounts. Blocks."""
    listed = (one for one in client.containers(all=True, filters=filters) if one.get("Mounts"))
    return [one for one in listed if _is_running(client, one)]


def running_writers(source: str, client: docker.APIClient) -> list[dict[str, Any]]:
    """Return the list entries of the running or paused containers that may write to a volume or host path. Blocks."""
    # An inspection waits while its container starts, so the containers without this mount are left out first.
    writers = [entry for entry in client.containers(all=True) if _may_write(entry, source)]
    return [entry for entry in writers if _is_running(client, entry)]


def _may_write(entry: dict[str, Any], source: str) -> bool:
    mounts = entry.get("Mounts") or ()
    return any(mount.get("RW") and source in {mount.get("Name"), mount.get("Source")} for mount in mounts)


def _is_running(client: docker.APIClient, entry: dict[str, Any]) -> bool:
    import docker.errors

    if entry["State"] in {"running", "paused"}:
        return True
    try:
        return bool(client.inspect_container(entry["Id"])["State"]["Running"])
    except docker.errors.NotFound:
        return False
    except docker.errors.APIError as error:
        if DockerApiError(error.status_code or 500, str(error.explanation)).has_lost_layers():
            return False
        raise


def published_ports(client: docker.APIClient) -> list[PublishedPort]:
    """Return the published ports of all running containers, whoever owns them, at each of their addresses. Blocks."""
    return [
        PublishedPort(protocol=port["Type"], host_port=port["PublicPort"], address=address, port=port["PrivatePort"])
        for container in client.containers()
        for network in ((container.get("NetworkSettings") or {}).get("Networks") or {}).values()
        for address in (network.get("IPAddress"), network.get("GlobalIPv6Address"))
        for port in container.get("Ports") or ()
        if address and port.get("PublicPort")
    ]


def neighbours(client: docker.APIClient, node: NodeId) -> list[Neighbour]:
    """Return all running containers, and say which are replicas of `node`. Blocks."""
    found = []
    for entry in client.containers():
        addresses = {}
        for network in ((entry.get("NetworkSettings") or {}).get("Networks") or {}).values():
            for address in filter(None, (network.get("IPAddress"), network.get("GlobalIPv6Address"))):
                addresses[address] = bridge_name(network["NetworkID"])

        labels = entry.get("Labels") or {}
        if labels.get(LABEL_NODE) == node and LABEL_ALLOCATION in labels and LABEL_SERVICE in labels:
            project, _ = split_service_id(labels[LABEL_SERVICE])
            found.append(Neighbour(addresses=addresses, allocation=labels[LABEL_ALLOCATION], project=project))
        else:
            found.append(Neighbour(addresses=addresses))
    return found
