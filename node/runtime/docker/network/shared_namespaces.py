"""Containers that join the network, PID or IPC namespace of another service's container. Never blocks.

Docker binds such a *guest* to one run of one *owner* container. When the owner restarts or is replaced, the guest is
left in a dead namespace, so the runtime stops it, and the reconciler starts it again like any replica that exited.
"""

from collections.abc import Collection
from typing import Any, Final

from node.runtime.docker.container_state_record import Record
from node.runtime.docker.ownership import LABEL_JOINS, LABEL_SERVICE, LABEL_SLOT
from node.runtime.interface import Workload
from orca.errors import RuntimeFailedError
from orca.model.ids import AllocationId, service_id
from orca.model.spec.connectivity import joined_namespaces

DISPLACED_EXIT_CODE: Final = 143
"""Reported instead of 0, which would count as the completion of a job."""
_FIELDS: Final = {"network": "NetworkMode", "pid": "PidMode", "ipc": "IpcMode"}


def join_owners(body: dict[str, Any], workload: Workload, records: Collection[Record]) -> None:
    """Point the create request `body` at running owners. Raises RuntimeFailedError if one is missing."""
    joins = []
    for kind, name in joined_namespaces(workload.spec).items():
        service = service_id(workload.spec.project, name)
        running = _running(service, records)
        if not running:
            raise RuntimeFailedError(f"cannot share the {kind} namespace of {name}: it is not running on this node")
        owner = max(reversed(running), key=lambda one: one.labels.get(LABEL_SLOT) == str(workload.slot + 1))
        body["HostConfig"][_FIELDS[kind]] = f"container:{owner.container}"
        joins.append(f"{kind}={service}={owner.container}")
    if joins:
        body["Labels"][LABEL_JOINS] = ",".join(joins)


def network_owner(guest: Record) -> str | None:
    """Return the container whose network `guest` uses, if any."""
    return next((container for kind, _, container in _joins(guest) if kind == "network"), None)


def joined_network(body: dict[str, Any], records: Collection[Record]) -> AllocationId | None:
    """Return the allocation whose network the create request `body` joins, if any."""
    mode = body["HostConfig"]["NetworkMode"]
    return next((record.allocation for record in records if mode == f"container:{record.container}"), None)


def has_lost_owner(guest: Record, records: Collection[Record]) -> bool:
    """Return whether `guest` is stopped and must be created again, because an owner no longer runs."""
    return not guest.is_running and any(
        all(one.container != container for one in _running(service, records)) for _, service, container in _joins(guest)
    )


def displaced_by(changed: Record, records: Collection[Record]) -> list[Record]:
    """Return the running guests that can move to a live namespace now that `changed` has started or exited."""
    service = changed.labels.get(LABEL_SERVICE, "")
    bound = [
        (guest, container)
        for guest in records
        if guest.labels.get(LABEL_JOINS) and guest.is_running and not guest.is_ending
        for _, owner, container in _joins(guest)
        if owner == service
    ]
    if not bound or not _running(service, records):
        return []
    intact = {one.container for one in records if one.is_running and one is not changed}
    return list(dict.fromkeys(guest for guest, container in bound if container not in intact))


def _running(service: str, records: Collection[Record]) -> list[Record]:
    return [one for one in records if one.is_running and not one.is_ending and one.labels.get(LABEL_SERVICE) == service]


def _joins(guest: Record) -> list[list[str]]:
    return [entry.split("=") for entry in guest.labels.get(LABEL_JOINS, "").split(",") if entry]
