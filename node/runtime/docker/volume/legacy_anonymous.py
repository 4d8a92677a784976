"""Keep the anonymous volumes of containers that were created before their image's `VOLUME` paths were known.

Docker cannot rename a volume, and copying a database would take too long. So an empty volume with the expected name
is created as an alias: its `orca.alias-of` label names the anonymous volume that holds the data.
"""

from typing import TYPE_CHECKING, Final

from node.runtime.docker.ownership import LABEL_CLUSTER, LABEL_SERVICE, LABEL_SLOT, is_own_volume, owner_labels
from node.runtime.docker.volume.names import candidate_names
from orca.model.ids import ClusterId, ProjectName, ServiceId, split_service_id
from orca.model.spec.job_derivation import DEPLOY_JOB, ONE_OFF, SCHEDULED
from orca.model.volumes.storage import image_volume_name, is_scratch_path

if TYPE_CHECKING:
    import docker

LABEL_ALIAS: Final = "orca.alias-of"


def keep_image_volumes(client: docker.APIClient, container: str, *, serving_slot: int | None = None) -> bool:
    """Create aliases for the anonymous data volumes of `container`; returns whether it has any.

    With `serving_slot` the container is the one in use for that slot, so it takes over existing aliases.
    """
    found = client.inspect_container(container)
    labels = found["Config"]["Labels"]
    explicit = {mount["Target"] for mount in found["HostConfig"].get("Mounts") or ()}
    anonymous = {
        mount["Destination"]: mount["Name"]
        for mount in found.get("Mounts") or ()
        if mount["Type"] == "volume"
        and mount["Destination"] not in explicit
        and not is_scratch_path(mount["Destination"])
    }
    if not anonymous or any(label in labels for label in (SCHEDULED, ONE_OFF, DEPLOY_JOB)):
        return False
    project, service = split_service_id(ServiceId(labels[LABEL_SERVICE]))
    slot = int(labels[LABEL_SLOT]) - 1 if serving_slot is None else serving_slot
    for target, actual in anonymous.items():
        volume = image_volume_name(service, slot, target)
        _alias(client, ClusterId(labels[LABEL_CLUSTER]), project, volume, actual, replaces=serving_slot is not None)
    return True


def _alias(
    client: docker.APIClient, cluster: ClusterId, project: ProjectName, volume: str, actual: str, *, replaces: bool
) -> None:
    labels = {**owner_labels(cluster, project), LABEL_ALIAS: actual}
    for candidate in candidate_names(cluster, project, volume, client):
        present = client.create_volume(candidate, labels=labels).get("Labels") or {}
        if is_own_volume(present, cluster, project):
            if replaces and present.get(LABEL_ALIAS, actual) != actual:
                client.remove_volume(candidate)
                client.create_volume(candidate, labels=labels)
            return
