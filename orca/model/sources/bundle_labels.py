"""The labels by which a relative bind that stays a host path names a bundle of its files. No I/O.

Two kinds of mount have one:

- A read-only path in a checkout on a server, which stays *live* because git does not track all of it. The digest makes
  an edit roll out with the next deploy, and the label tells a push not to ship its own files in their place.
- A single writable file. It is not data until an app writes to it (`node.app_data.volumes.sent_files.written_files`).

A preview or a trial cannot mount the host's path, and gets the bundle instead.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from orca.model.ids import BlobDigest
from orca.model.spec.service import BUNDLE_LABEL, NO_BUNDLE, MountSpec, ServiceSpec


def bundle_labels(spec: ServiceSpec) -> dict[str, BlobDigest | None]:
    """Return the bundles of `spec` by the target of their mount; None for files that no bundle can hold."""
    found = {}
    for name, value in spec.labels.items():
        if name.startswith(BUNDLE_LABEL):
            found[name.removeprefix(BUNDLE_LABEL)] = None if value == NO_BUNDLE else BlobDigest(value)
    return found


def with_bundle_labels(spec: ServiceSpec, by_target: Mapping[str, BlobDigest | None]) -> ServiceSpec:
    """Return `spec` with exactly these labels that name bundles."""
    labels = {name: value for name, value in spec.labels.items() if not name.startswith(BUNDLE_LABEL)}
    for target, bundle in sorted(by_target.items()):
        labels[BUNDLE_LABEL + target] = bundle or NO_BUNDLE
    return spec if labels == spec.labels else replace(spec, labels=labels)


def with_private_copies(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with its bundles in the place of their host paths. What a replica writes there ends with it."""
    bundles = bundle_labels(spec)
    mounts = []
    for mount in spec.mounts:
        bundle = bundles.get(mount.target)
        mounts.append(mount if bundle is None else replace(mount, content=bundle, is_data=True, options=None))
    return with_bundle_labels(replace(spec, mounts=tuple(mounts)), {})


def unwritten_mounts(spec: ServiceSpec) -> list[MountSpec]:
    """Return the mounts of single files that become data once an app writes to them."""
    bundles = bundle_labels(spec)
    return [mount for mount in spec.mounts if mount.target in bundles and not mount.is_data]
