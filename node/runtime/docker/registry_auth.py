"""Registry credentials in the engine's format, from the cluster or from the node user's `docker login`.

The latter are reread for each pull from `config.json` in `$DOCKER_CONFIG` or `~/.docker`, and from the credential
helpers that it names. They are sent only to the engine.
"""

import base64
import json
from collections.abc import Mapping
from typing import Any

import msgspec

from orca.errors import RuntimeFailedError
from orca.model.images.references import DEFAULT_REGISTRY, registry_name
from orca.model.images.registry_credentials import RegistryCredentials


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """The credentials for `registry`; `header` is the engine's auth header, empty if there are none.

    `problem` says why the credentials file is unreadable. Public images need none, so it is reported only if the
    registry denies a pull.
    """

    registry: str
    path: str
    header: str = ""
    problem: str = ""

    def describe(self) -> str:
        """Describe these credentials for the error message of a denied pull."""
        if self.problem:
            return f"the node's credentials cannot be read: {self.path}: {self.problem}"
        if self.header:
            return f"the credentials for {self.registry} in {self.path} were rejected"
        return f"the node has no credentials for {self.registry} in {self.path}"


def find_login(repository: str, client: Any) -> Login:
    """Find the node's credentials for `repository`. Blocks, because it may run a credential helper."""
    from docker import auth
    from docker.errors import DockerException

    path = _config_path()
    registry, _ = auth.resolve_repository_name(repository)
    try:
        client.reload_config()
        header = auth.get_config_header(client, registry)
    except DockerException as error:
        return Login(registry=registry, path=path, problem=str(error))
    text = header.decode() if isinstance(header, bytes) else str(header or "")
    return Login(registry=registry, path=path, header=text, problem="" if text else _problem_of(path))


def stored_login(registry: str, credentials: RegistryCredentials) -> Login:
    """Convert credentials that came from the cluster or with a request."""
    header = base64.urlsafe_b64encode(msgspec.json.encode(_auth_config(registry, credentials))).decode()
    return Login(registry=registry, path="the cluster (see `orca registry ls`)", header=header)


def _auth_config(registry: str, credentials: RegistryCredentials) -> dict[str, str]:
    return {
        "serveraddress": f"https://index.{registry}/v1/" if registry == DEFAULT_REGISTRY else registry,
        "username": credentials.username,
        "password": credentials.password,
        "identitytoken": credentials.identity_token,
    }


def all_logins(given: Mapping[str, RegistryCredentials], client: Any) -> dict[str, Any]:
    """Return the credentials for all registries in the engine's format, for a build's base images. Blocks.

    `given` overrides the node's own credentials. Raises RuntimeFailedError if a credential helper fails.
    """
    from docker import auth
    from docker.errors import DockerException

    try:
        config: Any = auth.load_config()
        credentials = config.get_all_credentials()
    except DockerException as error:
        raise RuntimeFailedError(f"cannot read the credentials in {_config_path()}: {error}") from error
    credentials = {address: one for address, one in credentials.items() if registry_name(address) not in given}
    return {**credentials, **{one["serveraddress"]: one for one in (_auth_config(*item) for item in given.items())}}


def _config_path() -> str:
    from docker.utils import config

    return str(config.find_config_file() or "~/.docker/config.json")


def _problem_of(path: str) -> str:
    """Return why the config file at `path` is invalid; the SDK silently treats such a file as empty."""
    try:
        with open(path, encoding="utf-8") as file:  # noqa: PTH123
            found = json.load(file)
    except FileNotFoundError:
        return ""
    except (OSError, ValueError) as error:
        return str(error)
    return "" if isinstance(found, dict) else "it is not a JSON object"
