"""Turn the builds of a deploy into requests, in an order that works. Reads Dockerfiles, so call from a thread."""

import graphlib
import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from orca.errors import InvalidRequestError
from orca.image_build_fingerprint import DOCKERFILE_BYTES_MAX, images_used
from orca.model.ids import display_name, split_service_id
from orca.model.images.build import BuildSpec
from orca.model.images.build_request import ImageBuild
from orca.model.images.references import parse_reference


def request_of(build: BuildSpec) -> ImageBuild:
    """Return the request for `build`. A Dockerfile outside the context goes as text. Raises InvalidRequestError."""
    dockerfile, options = build.dockerfile, build.options
    if not (options.url or options.dockerfile_text):
        named = Path(build.context, dockerfile)
        root = Path(os.path.realpath(build.context))
        path = Path(os.path.realpath(named))
        # A link's own name selects the ignore file, but the node would look for that of its target.
        has_other_rules = named.is_symlink() and any(Path(f"{name}.dockerignore").exists() for name in (named, path))
        if path.is_relative_to(root) and not has_other_rules:
            dockerfile = str(path.relative_to(root))
        else:
            dockerfile, options = "Dockerfile", msgspec.structs.replace(options, dockerfile_text=_read(path))
    project = split_service_id(build.service)[0]
    return ImageBuild(
        tag=build.image, dockerfile=dockerfile, target=build.target, args=build.args, options=options, project=project
    )


def _read(dockerfile: Path) -> str:
    try:
        if not dockerfile.is_file():
            raise InvalidRequestError(f"{dockerfile} does not exist", hint="set its path with build.dockerfile")
        with dockerfile.open("rb") as file:
            content = file.read(DOCKERFILE_BYTES_MAX + 1)
    except OSError as error:
        raise InvalidRequestError(f"cannot read {dockerfile}: {error.strerror}") from error
    if not 0 < len(content) <= DOCKERFILE_BYTES_MAX:
        raise InvalidRequestError(f"{dockerfile} is empty or larger than {DOCKERFILE_BYTES_MAX} bytes")
    return content.decode(errors="replace")


def dockerfile_text(build: BuildSpec) -> str:
    """Return the Dockerfile of `build`; empty unless it is local and readable."""
    try:
        return build.options.dockerfile_text or (
            "" if build.options.url else _read(Path(build.context, build.dockerfile))
        )
    except InvalidRequestError:
        return ""  # the build reports it


def bases_of(build: BuildSpec) -> tuple[str, ...]:
    """List the images that `build` uses, as far as its Dockerfile is local and readable."""
    return images_used(dockerfile_text(build).encode(), build.args, build.options)


def in_build_order(builds: Sequence[BuildSpec]) -> list[BuildSpec]:
    """Return each distinct build once, after those whose images it uses. Raises InvalidRequestError for a cycle."""
    distinct: dict[bytes, BuildSpec] = {}
    for build in builds:
        distinct.setdefault(msgspec.json.encode(msgspec.structs.replace(build, service=""), order="sorted"), build)
    makers = {parse_reference(name): key for key, one in distinct.items() for name in (one.image, *one.options.tags)}
    order = graphlib.TopologicalSorter(dict.fromkeys(distinct, ()))
    for key, build in distinct.items():
        order.add(key, *({makers.get(parse_reference(base), key) for base in bases_of(build)} - {key}))
    try:
        return [distinct[key] for key in order.static_order()]
    except graphlib.CycleError as error:
        cycle = " -> ".join(display_name(distinct[key].service) for key in error.args[1])
        raise InvalidRequestError(f"these builds use each other's images: {cycle}") from error
