"""Docker API errors and their mapping to Orca errors. Never blocks."""

import re
from typing import Final

from node.runtime.docker.registry_auth import Login
from orca.errors import (
    ImageNotFoundError,
    InstanceNotFoundError,
    InvalidRequestError,
    OrcaError,
    PortTakenError,
    RuntimeFailedError,
)
from orca.model.images.references import parse_reference

_PORT_TAKEN: Final = re.compile(
    r"port is already allocated|address already in use|ports are not available|port is already in use"
    r"|failed to bind host port",
    re.IGNORECASE,
)
_BIND: Final = re.compile(
    r"(?:Bind for|listen \w+|exposing port \w+|bind (?:host )?port(?: for)?) "
    r"((?:\[[0-9a-f:.]*\]|[0-9.]*|::):\d+)",
    re.IGNORECASE,
)
_HINTS: Final = (
    (r"cannot assign requested address", "Publish the port on an address that this node has (see `ip address`)."),
    (
        r"cannot expose privileged port|(?:bind host port|listen (?:tcp|udp)).*permission denied",
        "Publish a port above 1023, or lower the sysctl `net.ipv4.ip_unprivileged_port_start`.",
    ),
    (
        r"non-overlapping IPv\d address pool|fully subnetted|could not find free subnet",
        "Remove unused networks (`docker network prune`) or enlarge the engine's `default-address-pools`.",
    ),
    (
        r"pool overlaps|subnet \S+ is already used",
        "Choose another subnet, or remove the network that has it (see `docker network ls`).",
    ),
    (r"no available IPv\d addresses", "The network is full; give it a larger subnet."),
    (r"no space left on device", "Free disk space on this node, for example with `docker builder prune`."),
)
"""Hints by the engine's message. They take precedence over `_PORT_TAKEN`: a bind also fails for other reasons."""
_LOGIN_HINT: Final = "Check the name; for a private registry run `orca registry login{}`, or `docker login` first."
_PULL_HINTS: Final = (
    (
        r"toomanyrequests|too many requests|rate.?limit|(?:status|code|HTTP)\W+429\b|quota exceeded",
        "The registry's rate limit was reached; wait, use a mirror, or raise it with `orca registry login{}`.",
    ),
    (
        (
            r"no matching manifest|no match for platform|no image found in (?:manifest list|image index)"
            r"|does not (?:match|provide) the specified platform|cannot be used on this platform"
        ),
        "The image is not built for this node's platform; build it for that, or add a placement constraint on `arch`.",
    ),
    (r"no space left|disk quota", "Free disk space on this node, for example with `docker builder prune`."),
    (
        r"x509:|tls: failed to verify",
        "The engine does not trust the registry's certificate; renew it, or add its CA to /etc/docker/certs.d.",
    ),
    (
        r"HTTP response to HTTPS client",
        "The registry does not use TLS; enable it, or add the registry to the engine's `insecure-registries`.",
    ),
    (
        (
            r"dial tcp|no such host|connection re(?:fused|set)|unreachable|i/o timeout|handshake timeout"
            r"|Client\.Timeout|deadline exceeded|proxyconnect|\bEOF\b"
        ),
        "The registry could not be reached; check the network, or load the image on this node.",
    ),
    (r"failed to register layer|error creating overlay", "The engine could not unpack the image; see its log."),
    (
        r"denied|unauthorized|authentication required|no basic auth|forbidden|authorization failed|HTTP 40[13]",
        _LOGIN_HINT,
    ),
    (
        r"not found|(?:manifest|name) unknown|no such image|HTTP 404|invalid reference format",
        "Check the name and the tag.",
    ),
    (
        r"(?:status|code|HTTP)\W+5\d\d\b|internal server error|bad gateway|service unavailable|gateway time",
        "The registry responded with a server error; check its status.",
    ),
    (
        r"unsupported (?:manifest )?media ?type|manifest version 2, schema 1|unsupported schema version",
        "The engine does not support the image's format; rebuild and push it with a current builder.",
    ),
    (r"verification failed|digest mismatch|unexpected commit digest", "The download is corrupt; push the image again."),
)
"""Hints by the message of a failed pull, most specific first. `{}` stands for the registry."""
_NETWORK_GONE: Final = re.compile(r"network \S+ (not found|is ambiguous)", re.IGNORECASE)
_LEFTOVER_TASK: Final = re.compile(
    r"task \w{64}:? already exists|container with (id exists|given ID already exists)|id already in use"
    r"|/moby/\w{64}: file exists"
)
_LOST_LAYERS: Final = re.compile(r"readlink \S+/overlay2(/l)?: invalid argument")


class DockerApiError(Exception):
    """The engine returned an error status; `message` is its text."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status
        self.message = message.strip() or f"HTTP status {status} without a message"

    def is_missing_container(self) -> bool:
        """Return whether the container does not exist."""
        return self.status == 404 and "no such container" in self.message.lower()

    def is_container_being_removed(self) -> bool:
        """Return whether the container is being removed or was only partly removed."""
        return "dead or marked for removal" in self.message

    def is_missing_image(self) -> bool:
        """Return whether the image does not exist."""
        return self.status == 404 and "no such image" in self.message.lower()

    def is_missing_network(self) -> bool:
        """Return whether one of the container's networks is missing or has an ambiguous name."""
        return _NETWORK_GONE.search(self.message) is not None

    def has_leftover_task(self) -> bool:
        """Return whether an earlier start was cut off, after which this container can never start again."""
        return _LEFTOVER_TASK.search(self.message) is not None

    def has_lost_layers(self) -> bool:
        """Return whether a power cut has emptied the container's list of layers. Older engines do not sync it."""
        return _LOST_LAYERS.search(self.message) is not None

    def is_network_in_use(self) -> bool:
        """Return whether a network cannot be removed because a container is attached."""
        return "active endpoints" in self.message

    def is_missing_init(self, init_binary: str) -> bool:
        """Return whether the engine's init binary is missing."""
        return f'exec: "{init_binary}": executable file not found' in self.message


def as_error(refusal: DockerApiError, task: str) -> OrcaError:
    """Convert `refusal` to an OrcaError; `task` names the operation, as in "start replica a1"."""
    words = f"Docker could not {task}: {refusal.message}"
    if refusal.is_missing_container() or refusal.is_container_being_removed():
        return InstanceNotFoundError(f"Docker could not {task}: its container no longer exists")
    if hint := _hint_for(refusal.message, _HINTS):
        return RuntimeFailedError(words, hint=hint)
    if _PORT_TAKEN.search(refusal.message):
        found = _BIND.search(refusal.message)
        where = f"host port {found[1]}" if found else "a published host port"
        hint = "Choose another `host_port`, or stop the process that listens there (see `ss -ltnp`)."
        return PortTakenError(f"Docker could not {task}: {where} is in use on this node", hint=hint)
    if refusal.is_missing_image():
        return ImageNotFoundError(words, hint="Pull, build or load the image on this node first.")
    return RuntimeFailedError(words)


def image_error(image: str, message: str, login: Login | None = None) -> ImageNotFoundError:
    """Return the error for a failed pull, with the engine's `message` and the `login` that was tried."""
    # A repository may be called anything, including `rate-limiter`.
    path = re.escape(parse_reference(image).path.removeprefix("library/"))
    cause = re.sub(rf"(?:(?<=/)|(?<=for )|(?<=repository )){path}(?::[\w.-]+)?(?![\w-])", "", message)
    hint = _hint_for(cause, _PULL_HINTS) or "Run `docker pull` with this image on the node to investigate."
    if hint == _LOGIN_HINT and login is not None:
        message = f"{message} ({login.describe()})"
    registry = "" if login is None else f" {login.registry}"
    return ImageNotFoundError(f"cannot pull image {image}: {message}", hint=hint.format(registry))


def _hint_for(message: str, hints: tuple[tuple[str, str], ...]) -> str:
    return next((hint for pattern, hint in hints if re.search(pattern, message, re.IGNORECASE)), "")


def require_user_labels(labels: dict[str, str]) -> None:
    """Raise InvalidRequestError if the spec uses a reserved label name."""
    taken = sorted(label for label in labels if label.startswith("orca."))
    if taken:
        raise InvalidRequestError(f"invalid labels {', '.join(taken)}: the prefix `orca.` is reserved")
