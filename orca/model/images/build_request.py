"""The API body that asks a node to build an image."""

import msgspec

from orca.model.ids import ProjectName
from orca.model.images.build import BuildOptions
from orca.model.images.registry_credentials import RegistryCredentials


class ImageBuild(msgspec.Struct, frozen=True, kw_only=True):
    """An image to build from a tar of its context and tag as `tag` on the node.

    `dockerfile` is a path in the tar and `target` a build stage, by default the last. `logins` are credentials for its
    base images, by registry. `project` selects stored logins and cache mounts. The node sets `is_confined` for a caller
    that is limited to projects, and with it the `registries` that the build may pull from besides the default.
    The deploy with the same `ticket` gets this image, even if another build takes its name. With a `claim`, the tar has
    only the entries that the node lacks; see `ContextClaim`.
    """

    tag: str
    dockerfile: str = "Dockerfile"
    target: str | None = None
    args: dict[str, str] = {}
    logins: dict[str, RegistryCredentials] = {}
    options: BuildOptions = BuildOptions()
    project: ProjectName | None = None
    is_confined: bool = False
    registries: tuple[str, ...] = ()
    ticket: int = 0
    claim: str = ""
