"""List the containers that really run.

Docker updates its container list only after it has saved a container's state. One that starts while the disk is full
is therefore listed as created or exited for as long as it runs. An inspection always has the true state.
"""

from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import docker


def running_with_mounts(client: "docker.APIClient", filters: dict[str, Any] | None = None) -> list[dict[str, Any]]:
    """Return the list entries of the running or paused containers that have mounts. Blocks."""
    import docker.errors

    found = []
    for one in client.containers(all=True, filters=filters):
        if one.get("Mounts"):
            with suppress(docker.errors.NotFound):
                if one["State"] in {"running", "paused"} or client.inspect_container(one["Id"])["State"]["Running"]:
                    found.append(one)
    return found
