"""Decide which image a deploy runs. No I/O.

A tag can refer to a different image on every node. It replaces a service's pin only with evidence that it is newer, so
a deploy through a node with an outdated tag never brings old code back.
"""

import enum
import re
from collections.abc import Collection
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState, ServiceRecord
from node.core.services.lookup import retained_specs
from orca.model.ids import ProjectName
from orca.model.images.pins import ImagePin, image_of, pin_of, without_alias
from orca.model.images.references import HOLD_REGISTRY, parse_reference
from orca.model.images.registry_credentials import split_login_secret
from orca.model.spec.job_derivation import ONE_OFF, is_run, run_stem
from orca.model.spec.service import ContainerImage, PullPolicy, ServiceSpec

_IMAGE_ID: Final = re.compile(r"(sha256:)?[0-9a-f]+")


class Evidence(enum.Enum):
    """The reason why a name resolves to an image."""

    REGISTRY = "registry"
    BUILD = "build"
    """Built on this node, and not used by any deploy yet."""
    MOVED_TAG = "moved_tag"
    """A user moved the tag away from the pinned image."""
    USER_TAG = "user_tag"
    OWN_TAG = "own_tag"
    """Orca set the tag, for an earlier build or pull."""


class Candidate(msgspec.Struct, frozen=True, kw_only=True):
    """An image that a name refers to, and since when."""

    pin: ImagePin
    evidence: Evidence
    since_ms: int = 0


class Previous(msgspec.Struct, frozen=True, kw_only=True):
    """The pin that a name has had since `since_ms`. `history` has the fingerprints of the service's revisions."""

    pin: ImagePin = ImagePin()
    since_ms: int = 0
    history: frozenset[str] = frozenset()


class Verdict(enum.Enum):
    """The relation of a candidate to the previous pin."""

    SAME = "same"
    REBUILT = "rebuilt"
    """Different bytes, built from the same source and base images."""
    NEWER = "newer"
    OUTDATED = "outdated"


def names_same_image(deployed: ServiceSpec, image: str) -> bool:
    """Return whether `deployed` refers to `image`, in any spelling, or to an alias of it."""
    name = image_of(deployed)
    return bool(name) and parse_reference(image) in (parse_reference(name), parse_reference(without_alias(name)))


def previous_of(state: ClusterState, spec: ServiceSpec) -> Previous:
    """Return the pin of the spec's image name: in the service itself, or else the latest in its project."""

    def has_pin(record: ServiceRecord) -> bool:
        return bool(pin_of(record.spec).digest) and names_same_image(record.spec, image_of(spec))

    own = state.services.get(spec.id)
    if own is not None and has_pin(own):
        return _previous(own)
    others = (one for one in state.service_table.of_projects(spec.project) if not is_run(one.spec))
    if isinstance(spec.source, ContainerImage) and spec.source.pull is PullPolicy.NEVER:
        others = (one for one in others if pin_of(one.spec).is_local)
    return max(map(_previous, filter(has_pin, others)), key=lambda one: one.since_ms, default=Previous())


def _previous(record: ServiceRecord) -> Previous:
    pin = pin_of(record.spec)
    return Previous(
        pin=pin,
        since_ms=min(one.at_ms for one in record.revisions if pin_of(one.spec).digest == pin.digest),
        history=frozenset(pin_of(one.spec).fingerprint for one in record.revisions),
    )


def inherited_pin(state: ClusterState, spec: ServiceSpec, *, keep_images: bool) -> ImagePin | None:
    """Return a pin that needs no resolving: that of the service `orca run` targets, or with `keep_images` its own."""
    records = [state.services[spec.id]] if keep_images and spec.id in state.services else []
    if ONE_OFF in spec.labels:
        target = (spec.project, spec.name.rpartition("-run-")[0])
        records = [one for one in state.services.values() if (one.spec.project, run_stem(one.spec.name)) == target]
    return next((pin_of(one.spec) for one in records if image_of(one.spec) == image_of(spec)), None)


def compare(previous: Previous, candidate: Candidate, *, is_only_platform: bool = False) -> Verdict:
    """Compare `candidate` with the previous pin of its name. `is_only_platform` means that no node has another."""
    old, new, evidence = previous.pin, candidate.pin, candidate.evidence
    if old.digest == new.digest or (is_only_platform and is_same_image(old, new)):
        return Verdict.SAME
    # Another manifest list may differ only in the image for another platform.
    if old.origin is None or new.origin is None or (evidence is Evidence.REGISTRY and not old.is_local):
        is_decisive = not old.digest or evidence in {Evidence.REGISTRY, Evidence.BUILD}
        return Verdict.NEWER if is_decisive else Verdict.OUTDATED
    if is_same_image(old, new):
        return Verdict.SAME
    if new.origin.source and (old.origin.source, old.origin.bases) == (new.origin.source, new.origin.bases):
        return Verdict.REBUILT
    is_later = candidate.since_ms > previous.since_ms
    match evidence:
        case Evidence.USER_TAG:
            is_newer = is_later or old.origin.node == new.origin.node
        case Evidence.OWN_TAG:
            is_newer = is_later and new.fingerprint not in previous.history
        case _:
            is_newer = True
    return Verdict.NEWER if is_newer else Verdict.OUTDATED


def needs_registry_consent(state: ClusterState, projects: Collection[ProjectName], image: str, pin: ImagePin) -> bool:
    """Return whether a caller limited to `projects` would get another project's image only because a node has it.

    Tags on an engine are open to all projects, except those that another project built, and those of a registry that
    another project logged in to.
    """
    if not projects:
        return False
    reference = parse_reference(image)
    logins = filter(None, map(split_login_secret, state.secrets))
    is_private = any(registry == reference.registry and owner not in (None, *projects) for registry, owner in logins)
    is_by_id, specs = is_image_id(image), list(retained_specs(state))
    is_private = is_private or any(one.project not in projects and _has_built(one, image, pin) for one in specs)
    if not (is_private or is_by_id or reference.digest):
        return False
    users = {one.project for one in specs if pin.fingerprint and pin_of(one).fingerprint == pin.fingerprint}
    if not users.isdisjoint(projects):
        return False
    foreign = {parse_reference(image_of(one)).repository for one in specs if one.project not in projects}
    return bool(users) or reference.repository in foreign or (is_by_id and not pin.digest)


def _has_built(spec: ServiceSpec, image: str, pin: ImagePin) -> bool:
    """Return whether `spec` runs a build of its project with the name `image` or the content of `pin`."""
    own = pin_of(spec)
    if own.origin is None or not own.is_local:
        return False
    repository = parse_reference(without_alias(image_of(spec))).repository
    is_build = bool(own.origin.source) or repository == f"{spec.project}-{spec.name}"
    return is_build and (repository == parse_reference(image).repository or is_same_image(own, pin))


def is_image_id(image: str) -> bool:
    """Return whether the engine may interpret `image` as an ID, or it is one of Orca's hold tags."""
    return parse_reference(image).registry == HOLD_REGISTRY or _IMAGE_ID.fullmatch(image) is not None


def is_same_image(one: ImagePin, other: ImagePin) -> bool:
    """Return whether two pins have the same digest or the same content."""
    return one.digest == other.digest or (bool(one.fingerprint) and one.fingerprint == other.fingerprint)
