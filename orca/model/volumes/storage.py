"""The storage model: named, anonymous, image-declared and bind-mounted data are all volumes.

Every volume has a name that is unique in its project. The replicated state stores these names, so the rules that
derive them are part of the state schema.
"""

import enum
import hashlib
import re
from typing import Final

import msgspec

from orca.model.ids import ProjectName
from orca.model.spec.job_derivation import is_run
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import ContainerImage, MountKind, MountSpec, ServiceSpec

COPIES: Final = ".orca-copies"
"""The directory, or the suffix of its name, in which copies of a volume are staged or set aside."""
_SYSTEM_PATH: Final = re.compile(
    r"/|.*\.sock(et)?"
    r"|/(dev(?!/shm/)|proc|sys|(var/)?run(?!/media/)|(usr/)?lib/modules|usr/share/zoneinfo|tmp/\.X11-unix)(/.*)?"
    r"|/etc/(localtime|timezone|hosts|hostname|resolv\.conf|machine-id|os-release|passwd|group|ssl/certs)"
)
_SCRATCH_PATHS: Final = frozenset({"/tmp", "/var/tmp", "/run", "/var/run"})  # noqa: S108 - paths inside images


class VolumeKind(enum.Enum):
    """Origin of a volume. The Compose loader gives anonymous volumes a name."""

    NAMED = "volume"
    IMAGE = "image-volume"
    BIND = "bind"


class Volume(msgspec.Struct, frozen=True, kw_only=True):
    """Persistent storage as one replica mounts it."""

    project: ProjectName
    name: str
    kind: VolumeKind
    mount: MountSpec

    @property
    def id(self) -> str:
        """`<project>/<name>`."""
        return f"{self.project}/{self.name}"

    @property
    def path(self) -> str:
        """The host path of a bind mount, else empty."""
        return self.mount.source if self.kind is VolumeKind.BIND else ""

    @property
    def label(self) -> str:
        """Display name for messages."""
        return volume_label(self.id, self.path)


def volume_label(volume: str, path: str) -> str:
    """Return a volume's display name, including the host path of a bind mount."""
    return f"{volume} ({path})" if path else volume


def image_volume_name(service: str, slot: int, target: str) -> str:
    """Return the volume name for a `VOLUME` path. Each replica has its own, as in Compose."""
    return _derived_name(f"{service}.{slot + 1}{target}")


def _derived_name(text: str) -> str:
    """Derive a readable name. The hash keeps `/a-b` apart from `/a/b` and from names that users choose."""
    readable = re.sub(r"[^A-Za-z0-9]+", "-", text)[-40:].strip("-") or "path"
    return f"{readable}-{hashlib.sha256(text.encode(errors='surrogatepass')).hexdigest()[:8]}"


def is_scratch_path(target: str) -> bool:
    """Return whether an image's `VOLUME` at `target` holds only temporary files."""
    return target in _SCRATCH_PATHS


def is_system_path(path: str) -> bool:
    """Return whether the host path is a socket, a device or a part of the operating system, and so not data."""
    return _SYSTEM_PATH.fullmatch(path) is not None


def is_socket_directory(mount: MountSpec) -> bool:
    """Return whether `mount` is a writable directory below /run, which is not data and is cleared on boot."""
    is_writable_bind = mount.kind is MountKind.BIND and not mount.read_only
    return is_writable_bind and re.fullmatch(r"/(var/)?run/(?!media/|.*sock)[^.]+", mount.source) is not None


def image_volume_slot(spec: ServiceSpec, slot: int) -> int:
    """Return the slot that names a replica's image volumes. With one replica per node, all use the same names."""
    return 0 if spec.is_global or spec.postgres is not None else slot


def image_volume_paths(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the image's `VOLUME` paths, and the data path of a well-known server, which counts as one."""
    source = spec.source
    if not isinstance(source, ContainerImage):
        return ()
    if source.data_path and source.data_path not in source.volumes:
        return (*source.volumes, source.data_path)
    return source.volumes


def image_mounts(spec: ServiceSpec, slot: int) -> tuple[MountSpec, ...]:
    """Return mounts for the `VOLUME` paths that the spec does not cover. One-off and scheduled runs get none."""
    paths = image_volume_paths(spec)
    if not paths or is_run(spec) or spec.schedule:
        return ()
    slot = image_volume_slot(spec, slot)
    covered = {one.target for one in spec.mounts} | {one.target for one in spec.files}
    return tuple(
        MountSpec(target=target, source=image_volume_name(spec.name, slot, target))
        for target in paths
        if target not in covered and not is_scratch_path(target)
    )


def volumes_of(spec: ServiceSpec, slot: int = 0) -> tuple[Volume, ...]:
    """Return the volumes that replica `slot` mounts. Shipped files, tmpfs and system paths are not volumes."""
    found = []
    for mount in spec.mounts:
        if mount.kind is MountKind.VOLUME:
            found.append(Volume(project=spec.project, name=mount.source, kind=VolumeKind.NAMED, mount=mount))
        elif mount.kind is MountKind.BIND and mount.content is None and not is_system_path(mount.source):
            name = _derived_name(mount.source)
            found.append(Volume(project=spec.project, name=name, kind=VolumeKind.BIND, mount=mount))
    for mount in image_mounts(spec, slot):
        found.append(Volume(project=spec.project, name=mount.source, kind=VolumeKind.IMAGE, mount=mount))
    return tuple(found)


def written_volumes(spec: ServiceSpec, slot: int = 0) -> tuple[Volume, ...]:
    """Return the volumes that replica `slot` writes data to, including shared ones."""
    return tuple(one for one in volumes_of(spec, slot) if one.mount.is_data and not one.mount.read_only)


def local_volumes(spec: ServiceSpec, slot: int = 0) -> tuple[Volume, ...]:
    """Return the volumes of replica `slot` whose data exists only on certain nodes, including read-only ones."""
    return tuple(one for one in volumes_of(spec, slot) if one.mount.is_data and not one.mount.shared)


def pinned_volumes(spec: ServiceSpec, slot: int = 0) -> tuple[Volume, ...]:
    """Return the volumes that replica `slot` writes on its own node."""
    return tuple(one for one in local_volumes(spec, slot) if not one.mount.read_only)


def needs_exclusive_data(spec: ServiceSpec) -> bool:
    """Return whether a replica must stop before its replacement opens the same data."""
    chose_overlap = spec.deploy.allows_overlap or spec.deploy.strategy is not DeployStrategy.ROLLING
    return not chose_overlap and bool(written_volumes(spec))


def without_overlap(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` without the record of an explicit start-first order."""
    return msgspec.structs.replace(spec, deploy=msgspec.structs.replace(spec.deploy, allows_overlap=False))
