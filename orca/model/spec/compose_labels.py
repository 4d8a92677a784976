"""The labels and names that Docker Compose gives a container, by which tools with Docker's socket find it.

The Compose reader stores the names of the file among a spec's labels, because Orca's own names are DNS labels and may
be spelled differently. Those labels also mark the spec as one that gets Compose's defaults.
"""

from typing import Final

from msgspec.structs import replace

from orca.model.ids import dns_label
from orca.model.spec.service import ServiceSpec

PROJECT_LABEL: Final = "com.docker.compose.project"
SERVICE_LABEL: Final = "com.docker.compose.service"
CONTAINER_NAME_LABEL: Final = "container-name"
"""Holds the file's `container_name`. It stays in the spec, and is not set on the container."""


def is_from_compose(spec: ServiceSpec) -> bool:
    """Return whether `spec` was read from a Compose file."""
    return SERVICE_LABEL in spec.labels


def with_own_names(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` for a preview, whose containers must not be taken for those of production."""
    if not is_from_compose(spec):
        return spec
    return replace(spec, labels={**_without_container_name(spec), PROJECT_LABEL: spec.project})


def _without_container_name(spec: ServiceSpec) -> dict[str, str]:
    return {name: value for name, value in spec.labels.items() if name != CONTAINER_NAME_LABEL}


def container_labels(spec: ServiceSpec, slot: int, *, is_one_off: bool) -> dict[str, str]:
    """Return the labels of `spec` as the container in `slot` gets them.

    Compose's `config-hash` is left out, because `docker compose down` removes only the containers that have it.
    """
    if not is_from_compose(spec):
        return dict(spec.labels)
    return {
        **_without_container_name(spec),
        PROJECT_LABEL: compose_project_of(spec),
        "com.docker.compose.container-number": str(slot + 1),
        "com.docker.compose.oneoff": str(is_one_off),
    }


def container_names(spec: ServiceSpec, slot: int) -> tuple[str, ...]:
    """Return the names for the container in `slot`, the preferred one first."""
    if not is_from_compose(spec):
        return ()
    numbered = f"{compose_project_of(spec)}-{spec.labels[SERVICE_LABEL]}-{slot + 1}"
    chosen = spec.labels.get(CONTAINER_NAME_LABEL)
    return (chosen, numbered) if chosen and slot == 0 else (numbered,)


def compose_project_of(spec: ServiceSpec) -> str:
    """Return the name of the spec's project as Compose spells it."""
    written = spec.labels.get(PROJECT_LABEL, "")
    # An exported spec may have been deployed to another project.
    return written if dns_label(written) == spec.project else spec.project
