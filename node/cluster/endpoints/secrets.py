"""Secrets: `/v1/secrets`. No response contains a value."""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from node.api.caller import Caller
from node.api.permissions import ADMIN, DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import SecretQuery, SecretsQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.cluster.secrets import SecretControl
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.client.api import NodeClient
from orca.errors import ConflictError, ForbiddenError, InvalidRequestError, NodeUnreachableError
from orca.model.ids import SecretId
from orca.model.secrets.references import split_secret_id
from orca.model.secrets.views import DataKeyReply, SecretsChangeReply, SecretsReply, SetSecretsRequest

_route: Final = partial(route, tag="secrets")


@dataclass(frozen=True)
class SecretEndpoints:
    """Endpoints that list, set and delete secrets and rotate the data key."""

    secrets: SecretControl
    proposer: Proposer
    reader: StateReader

    @_route(
        "GET",
        "/v1/secrets",
        Permission(VIEWER, Scope.LIST),
        summary="List secrets and the services that use them, without values",
    )
    async def list_secrets(self, call: Call[SecretsQuery, NoBody]) -> SecretsReply:
        caller = call.caller
        listed = self.secrets.list(call.query.project, is_limited=bool(caller.projects))
        found = [one for one in listed if _may_see(caller, one.id)]
        shown = (
            msgspec.structs.replace(one, users=tuple(user for user in one.users if caller.can_access_service(user)))
            for one in found
        )
        return SecretsReply(observation=self.reader.observation(), secrets=tuple(shown))

    @_route(
        "PUT",
        "/v1/secrets",
        Permission(DEPLOYER, Scope.SPECS, action="put_secrets"),
        summary="Set secrets atomically and redeploy the services that use a changed one",
        errors=(InvalidRequestError, *WRITE_ERRORS),
    )
    async def set_secrets(self, call: Call[NoQuery, SetSecretsRequest]) -> SecretsChangeReply:
        request = call.body
        check_secrets(call.caller, request.values)
        request_id = self.proposer.request_id(request.request_id)
        reply = await forward_to_member(
            call, self.secrets, lambda member: member.set_secrets(request.values, request_id=request_id)
        )
        if reply is not None:
            return reply
        changed, changes = await self.secrets.set(request.values, request_id=request_id, by=call.author)
        return SecretsChangeReply(
            observation=self.reader.observation(),
            changed=changed,
            unchanged=tuple(sorted(set(request.values) - set(changed))),
            changes=changes,
        )

    @_route(
        "DELETE",
        "/v1/secrets",
        Permission(DEPLOYER, Scope.SPECS, action="delete_secrets"),
        summary="Delete a secret that no service uses",
        errors=CHANGE_ERRORS,
    )
    async def remove_secret(self, call: Call[SecretQuery, NoBody]) -> SecretsChangeReply:
        secret = SecretId(call.query.id)
        check_secrets(call.caller, (secret,))
        await self.secrets.remove((secret,), request_id=self.proposer.request_id(call.query.request_id), by=call.author)
        return SecretsChangeReply(observation=self.reader.observation(), changed=(secret,))

    @_route(
        "POST",
        "/v1/secrets/rotate",
        Permission(ADMIN, Scope.CLUSTER, action="put_data_key"),
        summary="Re-encrypt all secrets with a new data key and delete the old key",
        errors=(ConflictError, *WRITE_ERRORS),
    )
    async def rotate_data_key(self, call: Call[NoQuery, NoBody]) -> DataKeyReply:
        """Respond once nothing is encrypted with the old key."""
        reply = await forward_to_member(call, self.secrets, lambda member: member.rotate_data_key())
        if reply is not None:
            return reply
        version, secrets = await self.secrets.rotate(by=call.author)
        return DataKeyReply(observation=self.reader.observation(), version=version, secrets=secrets)


async def forward_to_member[T](
    call: Call[Any, Any], secrets: SecretControl, ask: Callable[[NodeClient], Awaitable[T]]
) -> T | None:
    """On a worker, forward the request to a member that has the data key; otherwise return None.

    Raises the member's error, or NodeUnreachableError if no member responds.
    """
    members = secrets.sealers()
    if call.far is None or not members:
        return None
    reasons = []
    for node in members:
        try:
            async with call.far.client(node, call.caller) as member:
                return await ask(member)
        except NodeUnreachableError as error:
            reasons.append(f"{node}: {error.message}")
    raise NodeUnreachableError(
        f"this node is a worker and cannot reach a member to encrypt secrets: {'; '.join(reasons)}"
    )


def check_secrets(caller: Caller, secrets: Iterable[SecretId]) -> None:
    """Raise ForbiddenError unless `caller` may access all of `secrets`."""
    for secret in secrets:
        project, _ = split_secret_id(secret)
        if project is not None:
            caller.check_project(project)
        elif caller.projects:
            raise ForbiddenError(
                f"{caller.actor} is limited to {', '.join(caller.projects)}, but {secret[1:][:80]!r} is a "
                "cluster-wide secret"
            )


def _may_see(caller: Caller, secret: SecretId) -> bool:
    """Return whether `caller` may list the secret. Cluster-wide secrets are usable in, and visible to, any project."""
    project, _ = split_secret_id(secret)
    return project is None or caller.can_access(project)
