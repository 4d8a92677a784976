"""Warn when a renamed service or project would start without its data. No I/O.

A volume's name includes its project and, for an image's `VOLUME` or an anonymous volume, its service. Orca cannot know
whether a newcomer is a rename or a second instance, so it names the data that the newcomer would have had.
"""

import re
from collections.abc import Collection, Iterator, Sequence

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.writers import engine_name_of, is_same_image
from consensus.state.records.volumes import VolumeRecord
from orca.model.ids import ProjectName, ServiceId, display_name, split_service_id
from orca.model.images.pins import image_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, VolumeKind, image_volume_name, pinned_volumes


def rename_warnings(
    state: ClusterState, specs: Sequence[ServiceSpec], projects: Collection[ProjectName] = ()
) -> Iterator[str]:
    """Yield a warning for each new, empty volume of a new service that exists under an earlier name.

    `state` has the reservations of the deploy. Only `projects` are considered, or all if empty.
    """
    named = {spec.id for spec in specs}
    for spec in specs:
        if spec.id in state.services or is_run(spec):
            continue
        for volume in pinned_volumes(spec):
            record = state.volumes.get(volume.id)
            if volume.path or (record is not None and (record.homes or record.locations)):
                continue
            found = [
                (service, old)
                for service, old in _predecessors(state, spec, volume)
                if service not in named and (not projects or split_service_id(service)[0] in projects)
            ]
            if found:
                service, old = min(found, key=lambda one: not one[0].startswith(f"{spec.project}/"))
                yield _warning(state, spec, volume, service, old, can_link=not projects)


def _predecessors(state: ClusterState, spec: ServiceSpec, volume: Volume) -> Iterator[tuple[ServiceId, VolumeRecord]]:
    """Yield the services that wrote what `volume` would be called under their name, newest volume first."""
    is_new_project = all(one.spec.project != spec.project for one in state.services.values())
    everywhere = [one.id for one in state.services.values() if one.spec.is_global]  # their volumes have no homes
    for record in reversed(state.volumes.values()):
        for service in [home.service for home in record.homes if home.node not in record.lost] + everywhere:
            project, name = split_service_id(service)
            if record.id != f"{project}/{_name_under(volume, spec.name, name)}":
                continue
            other = state.services.get(service)
            is_alike = name == spec.name or (other is not None and is_same_image(other.spec, spec))
            if project == spec.project or (is_new_project and is_alike):
                yield service, record


def _name_under(volume: Volume, service: str, other: str) -> str:
    """Return the name that a volume of `service` would have if the service were called `other`."""
    if volume.kind is VolumeKind.IMAGE:
        return image_volume_name(other, 0, volume.mount.target)
    suffix = volume.name.removeprefix(service)
    is_anonymous = _letters(suffix) and _letters(volume.mount.target).startswith(_letters(suffix))
    return other + suffix if is_anonymous and suffix != volume.name else volume.name


def _letters(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9]", "", text)


def _warning(
    state: ClusterState, spec: ServiceSpec, volume: Volume, service: ServiceId, old: VolumeRecord, *, can_link: bool
) -> str:
    name, target, (project, _) = display_name(spec.id), volume.mount.target, split_service_id(service)
    fact = f"{name} starts with an empty {target}; the data of {display_name(service)} stays in volume {old.id}"
    if project != spec.project and service in state.services:
        # Most likely staging beside production, which must be neither removed nor deployed over.
        text = f"{fact}, in use in project {project}. A second environment needs no further step"
        if can_link and image_of(spec):
            text += ". For a rename, see orca/docs/storage.md#existing-docker-volumes"
            text += f"; the volume's Docker name is {engine_name_of(state, old.id)}"
        return text
    steps = [f"run `orca rm {display_name(service)}`"] if service in state.services else []
    if project == spec.project:
        source = old.id.partition("/")[2]
        steps.append(f"deploy {name} with the volume `{source}:{target}` (in Compose, also declare it under `volumes`)")
    elif can_link and image_of(spec):
        # An exact name has no effect on a volume that already has data, so the advice must hold after this deploy too.
        steps.append(
            f"deploy {name} with a new volume at {target} that is `external` and has the `name` "
            f"{engine_name_of(state, old.id)}"
        )
    else:
        steps = [f"deploy it in project {project}"]
    return f"{fact}. If this is a rename, keep the data: {', then '.join(steps)}"
