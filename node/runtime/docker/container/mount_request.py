"""Build the mounts of a container create request. No I/O."""

from collections.abc import Mapping
from typing import Any

from node.runtime.docker.ownership import owner_labels, volume_name
from node.runtime.interface import Workload
from orca.errors import InvalidRequestError
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountKind, MountSpec


def mount_fields(workload: Workload, volumes: Mapping[str, str]) -> dict[str, Any]:
    """Return the mount fields of a host configuration; `volumes` gives the Docker names of named volumes."""
    mounts: list[dict[str, Any]] = []
    binds: list[str] = []
    tmpfs: dict[str, str] = {}
    for mount in workload.spec.mounts:  # only the older fields take SELinux labels and tmpfs flags
        options, access = mount.options or MountOptions(), "ro" if mount.read_only else "rw"
        if options.selinux:
            flags = filter(None, (access, options.selinux, options.propagation))
            binds.append(f"{mount.source}:{mount.target}:{','.join(flags)}")
        elif options.tmpfs:
            size = () if mount.size_bytes is None else (f"size={mount.size_bytes}",)
            tmpfs[mount.target] = ",".join((access, *size, *options.tmpfs))
        else:
            mounts.append(_mount(workload, mount, volumes))
    if workload.spec.files and not workload.files_dir:
        raise InvalidRequestError(f"the files of {workload.service} are not on this node")
    for index, file in enumerate(workload.spec.files):
        source = f"{workload.files_dir}/{index}"
        mounts.append({"Type": "bind", "Source": source, "Target": file.target, "ReadOnly": True})
    return {"Mounts": mounts} | {key: value for key, value in (("Binds", binds), ("Tmpfs", tmpfs)) if value}


def _mount(workload: Workload, mount: MountSpec, volumes: Mapping[str, str]) -> dict[str, Any]:
    body: dict[str, Any] = {"Type": mount.kind.value, "Target": mount.target, "ReadOnly": mount.read_only}
    match mount.kind:
        case MountKind.VOLUME:
            body["Source"] = volumes.get(mount.source, volume_name(workload.spec.project, mount.source))
            body["VolumeOptions"] = {"Labels": owner_labels(workload.cluster, workload.spec.project)}
            if mount.options is not None and mount.options.no_copy:
                body["VolumeOptions"]["NoCopy"] = True
        case MountKind.BIND:
            body["Source"] = mount.source
            if mount.options is not None and mount.options.propagation:
                body["BindOptions"] = {"Propagation": mount.options.propagation}
        case MountKind.TMPFS:
            body["TmpfsOptions"] = {} if mount.size_bytes is None else {"SizeBytes": int(mount.size_bytes)}
    return body
