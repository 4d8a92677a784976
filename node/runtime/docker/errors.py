"""Docker API errors and their mapping to Orca errors. No I/O."""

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

_PORT_TAKEN: Final = re.compile(
    r"port is already allocated|address already in use|ports are not available|port is already in use", re.IGNORECASE
)
_BIND: Final = re.compile(r"(?:Bind for|listen \w+|exposing port \w+) ([0-9a-f.:\[\]]+:\d+)", re.IGNORECASE)
_NO_POOL: Final = re.compile(r"non-overlapping IPv4 address pool", re.IGNORECASE)
_NETWORK_GONE: Final = re.compile(r"network \S+ (not found|is ambiguous)", re.IGNORECASE)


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
    if _PORT_TAKEN.search(refusal.message):
        found = _BIND.search(refusal.message)
        where = f"host port {found[1]}" if found else "a published host port"
        hint = "Choose another `host_port`, or stop the process that listens there (see `ss -ltnp`)."
        return PortTakenError(f"Docker could not {task}: {where} is in use on this node", hint=hint)
    if refusal.is_missing_image():
        return ImageNotFoundError(words, hint="Pull, build or load the image on this node first.")
    if _NO_POOL.search(refusal.message):
        hint = "Remove unused networks (`docker network prune`) or enlarge the engine's `default-address-pools`."
        return RuntimeFailedError(words, hint=hint)
    return RuntimeFailedError(words)


def image_error(image: str, message: str, login: Login | None = None) -> ImageNotFoundError:
    """Return the error for a failed pull, with the engine's `message` and the `login` that was tried."""
    lowered = message.lower()
    if any(mark in lowered for mark in ("denied", "unauthorized", "authentication required", "no basic auth")):
        registry = "" if login is None else f" {login.registry}"
        hint = f"Check the name; for a private registry run `orca registry login{registry}`, or `docker login` first."
        if login is not None:
            message = f"{message} ({login.describe()})"
    elif any(mark in lowered for mark in ("not found", "manifest unknown", "no such image")):
        hint = "Check the name and the tag."
    else:
        hint = "The registry could not be reached; check the network, or load the image on this node."
    return ImageNotFoundError(f"cannot pull image {image}: {message}", hint=hint)


def require_user_labels(labels: dict[str, str]) -> None:
    """Raise InvalidRequestError if the spec uses a reserved label name."""
    taken = sorted(label for label in labels if label.startswith("orca."))
    if taken:
        raise InvalidRequestError(f"invalid labels {', '.join(taken)}: the prefix `orca.` is reserved")
