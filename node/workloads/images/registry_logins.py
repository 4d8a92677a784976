"""Registry logins, stored as cluster secrets that no service can reference."""

import re
from typing import Final

import msgspec
import structlog

from consensus.driver import ReplicaDriver
from consensus.state.queries.ingress.approvals import is_unlimited
from node.cluster.secrets import Secrets
from node.core.network.egress import ALLOW_HINT, Egress
from node.core.network.egress_connector import Guard
from node.workloads.images.registry_manifest_client import check_login
from orca.errors import ForbiddenError, InvalidRequestError, NotAvailableError, NotFoundError, OrcaError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import ProjectName, RequestId
from orca.model.images.registries import RegistryLoginRequest, RegistryLoginView
from orca.model.images.registry_credentials import RegistryCredentials, login_secret, split_login_secret
from orca.model.secrets.references import SECRET_NAME

_log = structlog.get_logger("orca.images")
_REGISTRY: Final = re.compile(r"[a-z0-9]([a-z0-9.-]{0,126}[a-z0-9])?(:[0-9]{1,5})?")


class RegistryLogins:
    """Stores, lists and decrypts logins. No API response contains credentials."""

    def __init__(self, replica: ReplicaDriver, secrets: Secrets, egress: Egress) -> None:
        self._egress = egress
        self._replica = replica
        self._secrets = secrets

    def list(self) -> tuple[RegistryLoginView, ...]:
        """List all logins by registry and project."""
        views = [
            RegistryLoginView(
                registry=login[0], project=login[1], updated_at_ms=one.updated_at_ms, updated_by=one.updated_by
            )
            for one in self._replica.state.secrets.values()
            if (login := split_login_secret(one.id)) is not None
        ]
        return tuple(sorted(views, key=lambda one: (one.registry, one.project or "")))

    async def credentials(self, registry: str, project: ProjectName | None) -> tuple[RegistryCredentials, ...]:
        """Return the project's credentials, then the cluster's, skipping any that this node cannot decrypt."""
        found = []
        for secret in dict.fromkeys((login_secret(registry, project), login_secret(registry, None))):
            if secret not in self._replica.state.secrets:
                continue
            try:
                found.append(msgspec.json.decode(await self._secrets.values.of_own(secret), type=RegistryCredentials))
            except NotAvailableError as error:
                _log.warning("failed to decrypt a registry login", registry=registry, reason=error.message)
        return tuple(found)

    async def login(self, registry: str, request: RegistryLoginRequest, *, request_id: RequestId, by: Author) -> None:
        """Store a login. Raises InvalidRequestError, NotAvailableError, and ForbiddenError if it is rejected."""
        credentials = request.credentials
        if not _REGISTRY.fullmatch(registry):
            raise InvalidRequestError(f"invalid registry {registry[:80]!r}: must be HOST or HOST:PORT")
        if request.project is not None and not SECRET_NAME.fullmatch(request.project):
            raise InvalidRequestError(f"invalid project {request.project[:80]!r}: use letters, digits and '-'")
        if not (credentials.identity_token or (credentials.username and credentials.password)):
            raise InvalidRequestError(f"the login for {registry} needs a user name and a password")
        guard = None
        if not is_unlimited(self._replica.state, by.actor):
            guard = self._egress.for_registry(request.project, registry)
            if problem := await self._egress.registry_problem(request.project, registry):
                raise ForbiddenError(f"{by.actor} cannot use registry {registry}: {problem}", hint=ALLOW_HINT)
        if request.verify:
            await _verify(registry, credentials, guard)
        values = {login_secret(registry, request.project): msgspec.json.encode(credentials)}
        await self._secrets.control.store(values, request_id=request_id, by=by)

    async def logout(self, registry: str, project: ProjectName | None, *, request_id: RequestId, by: Author) -> None:
        """Remove a login. Raises NotFoundError."""
        secret, state = login_secret(registry, project), self._replica.state
        if secret not in state.secrets and request_id not in state.requests:
            raise NotFoundError(
                f"{f'project {project}' if project else 'the cluster'} has no login for {registry[:80]}",
                hint="`orca registry ls` lists the logins; remove a project's with --project",
            )
        await self._secrets.control.delete((secret,), request_id=request_id, by=by)


async def _verify(registry: str, credentials: RegistryCredentials, guard: Guard | None) -> None:
    try:
        await check_login(registry, credentials, guard)
    except ForbiddenError as error:
        hint = error.hint or "check the user name and password"
        raise ForbiddenError(f"{error.message}; nothing was stored", hint=hint) from error
    except OrcaError as error:
        raise NotAvailableError(
            f"cannot verify the login: {error.message}; nothing was stored",
            hint="check the address; use --no-verify if only Docker can reach it (private CA, plain HTTP, proxy)",
        ) from error
