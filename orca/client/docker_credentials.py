"""Read the credentials of `docker login` on this host, from its configuration file or a credential helper."""

import json
import os
from pathlib import Path
from typing import Any, Final

import trio

from orca.errors import NotAvailableError
from orca.model.images.registry_credentials import RegistryCredentials

HELPER_TIMEOUT_S: Final = 10.0


async def docker_credentials(registry: str) -> RegistryCredentials | None:
    """Return this user's credentials for `registry`, if any. Raises NotAvailableError if they cannot be read."""
    with trio.move_on_after(HELPER_TIMEOUT_S):
        return await trio.to_thread.run_sync(_read, registry, abandon_on_cancel=True)
    raise NotAvailableError(f"Docker's credential helper for {registry} did not respond in {HELPER_TIMEOUT_S:g} s")


def _read(registry: str) -> RegistryCredentials | None:
    path = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"), "config.json")  # noqa: PTH111
    try:
        settings = json.loads(path.read_bytes().strip() or b"{}")  # the SDK treats a broken file as empty
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise NotAvailableError(f"cannot read Docker's credentials in {path}: {error}; repair the file") from error
    if not settings:
        return None
    from docker import auth
    from docker.errors import DockerException

    try:
        config: Any = auth.load_config(config_dict=settings)
        # The file uses lower-case keys; helpers capitalise them.
        entry = {key.lower(): value for key, value in (config.resolve_authconfig(registry) or {}).items()}
    except (DockerException, OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise NotAvailableError(
            f"cannot read Docker's credentials for {registry} from {path}: {error}; run `docker login {registry}` again"
        ) from error
    found = RegistryCredentials(
        username=entry.get("username") or "",
        password=entry.get("password") or "",
        identity_token=entry.get("identitytoken") or "",
    )
    return found if found.password or found.identity_token else None
