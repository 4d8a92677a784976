"""Choose the Docker name of a project's volume on an engine that other projects and clusters share."""

from typing import TYPE_CHECKING

from node.runtime.docker.ownership import is_own_volume, owner_labels, volume_name
from orca.model.ids import ClusterId, ProjectName

if TYPE_CHECKING:
    import docker


def candidate_names(cluster: ClusterId, project: ProjectName, volume: str, client: docker.APIClient) -> tuple[str, ...]:
    """Return the names to try in order; the first that has no other owner is the volume. Blocks.

    The cluster id is appended while another owner has the plain name. Such a volume keeps its name once the plain one
    is free, or its service would start on an empty volume. If both carry our labels, an older release has made that
    switch, and the plain one has the latest writes.
    """
    plain = volume_name(project, volume)
    suffixed = f"{plain}-{cluster}"
    labels = _labels(suffixed, client)
    if labels is None or not is_own_volume(labels, cluster, project):
        return plain, suffixed
    has_switched = owner_labels(cluster, project).items() <= (_labels(plain, client) or {}).items()
    return (plain,) if has_switched else (suffixed,)


def _labels(name: str, client: docker.APIClient) -> dict[str, str] | None:
    import docker.errors

    try:
        return dict(client.inspect_volume(name).get("Labels") or {})
    except docker.errors.NotFound:
        return None
