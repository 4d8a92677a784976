"""Registry credentials in the engine's format: stored in the cluster, or from `docker login` by the node's user.

The latter are read afresh for each pull, because a login may come at any time, from where
Docker's own command has them: `config.json` in `$DOCKER_CONFIG` or `~/.docker`, and the
credential helpers that it names. They go to the engine with the request and nowhere else.
"""

import base64
import json
from collections.abc import Mapping
from typing import Any

import msgspec

from orca.errors import RuntimeFailedError
from orca.model.image_reference import DEFAULT_REGISTRY, registry_name
from orca.model.registry import RegistryCredentials


class Login(msgspec.Struct, frozen=True, kw_only=True):
    """What is known of the way into `registry`: `header` for the engine, empty without credentials.

    `problem` says why the file of credentials cannot be read. A public image needs none, so that
    is told only when the registry refuses.
    """

    registry: str
    path: str
    header: str = ""
    problem: str = ""

    def words(self) -> str:
        """What a person should know when the registry refuses."""
        if self.problem:
            return f"the node's credentials cannot be read: {self.path}: {self.problem}"
        if self.header:
            return f"the credentials for {self.registry} in {self.path} were refused"
        return f"the node has no credentials for {self.registry} in {self.path}"


def find_login(repository: str, client: Any) -> Login:
    """The way into the registry of `repository`. Blocks: a helper is a program."""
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


def all_logins(given: Mapping[str, RegistryCredentials], client: Any) -> str:
    """The header with the credentials for all registries, for the base images of a build. Blocks.

    Those `given` replace the node's own. Raises RuntimeFailedError when a credential helper fails.
    """
    from docker import auth
    from docker.errors import DockerException

    try:
        config: Any = auth.load_config()
        credentials = config.get_all_credentials()
    except DockerException as error:
        raise RuntimeFailedError(f"the credentials in {_config_path()} cannot be read: {error}") from error
    credentials = {address: one for address, one in credentials.items() if registry_name(address) not in given}
    credentials |= {one["serveraddress"]: one for one in (_auth_config(*item) for item in given.items())}
    header = auth.encode_header(credentials) if credentials else b""
    return header.decode() if isinstance(header, bytes) else str(header)


def _config_path() -> str:
    from docker.utils import config

    return str(config.find_config_file() or "~/.docker/config.json")


def _problem_of(path: str) -> str:
    """Why the file at `path` is none of Docker's: the SDK takes such a file for an empty one."""
    try:
        with open(path, encoding="utf-8") as file:  # noqa: PTH123
            found = json.load(file)
    except FileNotFoundError:
        return ""
    except (OSError, ValueError) as error:
        return str(error)
    return "" if isinstance(found, dict) else "it is no JSON object"
