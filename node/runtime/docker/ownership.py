"""Labels and names that mark containers, networks and volumes as belonging to Orca. No I/O."""

from collections.abc import Mapping
from typing import Final

from orca.model.ids import ClusterId, ProjectName

LABEL_CLUSTER: Final = "orca.cluster"
LABEL_NODE: Final = "orca.node"
LABEL_ALLOCATION: Final = "orca.allocation"
LABEL_SERVICE: Final = "orca.service"
LABEL_REVISION: Final = "orca.revision"
LABEL_TEMPLATE: Final = "orca.spec-hash"
LABEL_SLOT: Final = "orca.slot"
LABEL_PORTS: Final = "orca.ports"
LABEL_NETWORKS: Final = "orca.networks"
LABEL_PROJECT: Final = "orca.project"
LABEL_FENCE: Final = "orca.fence"
LABEL_NETWORK_DEFINITIONS: Final = "orca.network-definitions"
LABEL_JOINS: Final = "orca.joins"
LABEL_NAME: Final = "orca.name"
LABEL_POST_START: Final = "orca.post-start"
LABEL_PRE_STOP: Final = "orca.pre-stop"
OPTIONAL_LABELS: Final = dict.fromkeys(
    (LABEL_NETWORK_DEFINITIONS, LABEL_JOINS, LABEL_NAME, LABEL_POST_START, LABEL_PRE_STOP), ""
)
"""Set on every container. It would otherwise inherit them from its image, which could then run a privileged hook."""


def volume_name(project: ProjectName, volume: str) -> str:
    """Return the Docker name of a project's named volume."""
    return f"orca-{project}-{volume}"


def owner_labels(cluster: ClusterId, project: ProjectName) -> dict[str, str]:
    """Return the labels that mark a network or volume as belonging to a project and cluster."""
    return {LABEL_CLUSTER: str(cluster), LABEL_PROJECT: str(project)}


def is_own_volume(labels: Mapping[str, str], cluster: ClusterId, project: ProjectName) -> bool:
    """Return whether a volume's labels name no other owner.

    The name alone is ambiguous: `prod-db` in project `shop` has the same name as `db` in `shop-prod`.
    """
    return all(labels.get(key, own) == own for key, own in owner_labels(cluster, project).items())
