"""Image builds that must run before a service is deployed."""

from typing import Annotated, Final

import msgspec
from msgspec import Meta

from orca.model.ids import ProjectName, ServiceId
from orca.model.spec.service import Ulimit

BUILD_MEDIA: Final = "application/vnd.orca.build"
"""A build request whose body is `BuildOptions` as one line of JSON, followed by the tar archive."""
BUILD_PROJECT_HEADER: Final = "orca-project"
CLAIM_HEADER: Final = "orca-context-claim"
STAMP_BYTES: Final = 12
CONTEXTS_DIRECTORY: Final = ".orca-contexts"
"""Directory of the archive that has the local additional contexts, each under its index."""
SECRET_BYTES_MAX: Final = 500 * 1024
"""BuildKit's limit."""

# The node puts these values into options of `docker buildx build`, where a comma or a path could name its own files.
NAME_PATTERN: Final = r"^[\w./][\w.:/@-]*\Z"
URL_PATTERN: Final = r"^((https?|git|ssh)://|git@|github\.com/)\S+\Z"
IMAGE_SCHEME: Final = "docker-image://"
NETWORKS: Final = ("default", "none", "host")
ENTITLEMENTS: Final = ("network.host", "security.insecure")
_Name = Annotated[str, Meta(pattern=NAME_PATTERN)]
_Url = Annotated[str, Meta(pattern=URL_PATTERN)]
_Source = Annotated[str, Meta(pattern=rf"{URL_PATTERN}|^{IMAGE_SCHEME}\S+\Z")]
_Text = Annotated[str, Meta(pattern=r"^[^\x00]*\Z")]


class BuildOptions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The settings of a build besides its context, Dockerfile path, arguments and target.

    `dockerfile_text` is a Dockerfile that is not in the context, and `url` a context that the engine fetches.
    Additional contexts are in `named_contexts` (URLs and images) or `local_contexts` (sent in the archive).
    """

    dockerfile_text: str = ""
    url: _Url | None = None
    named_contexts: dict[_Name, _Source] = {}
    local_contexts: tuple[_Name, ...] = ()
    secrets: dict[_Name, bytes] = {}
    ssh_keys: dict[_Name, bytes] = {}
    network: _Name = "default"
    entitlements: tuple[_Name, ...] = ()
    extra_hosts: tuple[_Text, ...] = ()
    ulimits: tuple[Ulimit, ...] = ()
    no_cache_stages: tuple[_Name, ...] = ()
    labels: dict[_Text, _Text] = {}
    tags: tuple[_Name, ...] = ()
    no_cache: bool = False
    pull: bool = False
    platform: _Name | None = None
    cache_from: tuple[_Name, ...] = ()
    shm_bytes: int = 0

    def __repr__(self) -> str:
        return f"BuildOptions({', '.join(self.given())})"

    def given(self) -> list[str]:
        """List the options that are set."""
        return list(msgspec.to_builtins(self, builtin_types=(bytes,)))

    def essential(self) -> list[str]:
        """List the options that are set and that only BuildKit provides."""
        optional = ("labels", "tags", "no_cache", "pull", "platform", "cache_from", "shm_bytes")
        return [name for name in self.given() if name not in optional]


class BuildSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Build instructions for the image of `service`.

    `image` is the tag to produce, as named by the service's `ContainerImage`. `context` is the absolute build
    directory, or `options.url`. `dockerfile` is absolute or relative to `context`. `target` is a build stage, by
    default the last. `directories` are the absolute paths of `options.local_contexts`.
    `left_out` are files that are not sent, relative to `context`.
    """

    service: ServiceId
    image: str
    context: str
    dockerfile: str = "Dockerfile"
    args: dict[str, str] = {}
    target: str | None = None
    options: BuildOptions = BuildOptions()
    directories: tuple[str, ...] = ()
    left_out: tuple[str, ...] = ()


class ContextListing(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The entries of the context from which the image `tag` is about to be built.

    `stamps` has 12 bytes for each entry, which must change whenever the entry does, and always for the Dockerfile.
    `other_count` is the number of local additional contexts.
    """

    tag: Annotated[str, Meta(min_length=1, max_length=255)]
    project: ProjectName | None = None
    other_count: Annotated[int, Meta(ge=0, le=1000)] = 0
    stamps: bytes


class ContextClaim(msgspec.Struct, frozen=True, kw_only=True):
    """The indexes of the entries that the node lacks.

    The build sends only those, in that order, with `claim` in the header `orca-context-claim`. If `claim` is empty, the
    node keeps no contexts, and the build sends all entries.
    """

    claim: str = ""
    missing: list[int] = []
