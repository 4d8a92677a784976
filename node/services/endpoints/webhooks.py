"""Webhook management: `/v1/webhooks`. Git hosts call `node.services.git.webhook_listener` instead."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import ConsentQuery, EndQuery, ProjectQuery
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.cluster.endpoints.secrets import forward_to_member
from node.cluster.secrets import SecretControl
from node.core.network.egress import ALLOW_HINT, Egress
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from node.services.git.webhook_management import WebhookService
from node.services.git.webhook_policy import Trigger
from orca.errors import ForbiddenError, InvalidRequestError, NotFoundError
from orca.model.git.webhooks import WebhookRequest, WebhooksReply, webhook_secret
from orca.model.ids import RequestId, WebhookId

_route: Final = partial(route, tag="deploys", variables={"webhook": "Webhook name"})


@dataclass(frozen=True)
class WebhookEndpoints:
    """Routes that manage git webhooks."""

    webhooks: WebhookService
    check_branch: Callable[[WebhookId, Trigger], None]
    secrets: SecretControl
    proposer: Proposer
    reader: StateReader
    egress: Egress | None = None
    """Only gives an early error: every fetch is checked anyway."""

    @_route("GET", "/v1/webhooks", Permission(VIEWER, Scope.LIST), summary="List webhooks, without their secrets")
    async def list_webhooks(self, call: Call[ProjectQuery, NoBody]) -> WebhooksReply:
        reply = self.webhooks.list()
        return msgspec.structs.replace(
            reply, webhooks=tuple(one for one in reply.webhooks if call.caller.can_access(one.project))
        )

    @_route(
        "PUT",
        "/v1/webhooks/{webhook}",
        Permission(DEPLOYER, Scope.SPECS, action="create_webhook"),
        summary="Create a webhook that deploys a branch when it is pushed",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def create_webhook(self, call: Call[NoQuery, WebhookRequest]) -> WebhooksReply:
        """The secret is stored first, so a webhook never exists without one."""
        request, webhook = call.body, WebhookId(call.path["webhook"])
        call.caller.check_project(request.project)
        self.webhooks.check(webhook, request, call.caller.can_access)
        if call.caller.projects and self.egress is not None:
            guard = self.egress.for_repository(request.project, request.repository)
            if problem := await self.egress.url_problem(request.repository, guard):
                raise ForbiddenError(
                    f"permission denied: {call.caller.actor} cannot use the repository {request.repository}: {problem}",
                    hint=ALLOW_HINT,
                )
        reply = await forward_to_member(
            call, self.secrets, lambda member: member.about_webhooks.create(webhook, request)
        )
        if reply is not None:
            return reply
        request_id = self.proposer.request_id(request.request_id)
        value = {webhook_secret(request.project, webhook): request.secret.encode()}
        async with self.webhooks.creating:
            await (
                self.reader.catch_up()
            )  # another node may just have created this name, whose secret this would overwrite
            if self.webhooks.is_new(webhook, request):
                await self.secrets.set(value, request_id=RequestId(f"{request_id}/secret"), by=call.author)
            return await self.webhooks.create(webhook, request, call.caller.projects, by=call.author)

    @_route(
        "POST",
        "/v1/webhooks/{webhook}/run",
        Permission(DEPLOYER, Scope.LOOKUP, action="run_webhook", is_audited_here=True),
        summary="Trigger a webhook: deploy the head of its branch, even if it has done so before",
        status=202,
        errors=(NotFoundError,),
    )
    async def run_webhook(self, call: Call[ConsentQuery, NoBody]) -> WebhooksReply:
        webhook = self._name(call)
        self.webhooks.check_enabled(self.webhooks.find(webhook, call.caller.can_access))
        self.check_branch(webhook, Trigger.RUN_WITH_CONSENT if call.query.accepts_harm else Trigger.RUN)
        reply = self.webhooks.list()
        return msgspec.structs.replace(reply, webhooks=tuple(one for one in reply.webhooks if one.id == webhook))

    @_route(
        "POST",
        "/v1/webhooks/{webhook}/enable",
        Permission(DEPLOYER, Scope.LOOKUP, action="enable_webhook"),
        summary="Enable a disabled webhook, with the same URL and secret and at most the caller's rights",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def enable_webhook(self, call: Call[EndQuery, NoBody]) -> WebhooksReply:
        caller = call.caller
        await self.reader.catch_up()  # its new limits are derived from its present ones
        hook = self.webhooks.find(WebhookId(call.path["webhook"]), caller.can_access)
        if caller.projects and hook.domain:
            self.webhooks.check_domain(hook.domain, caller.can_access)
        return await self.webhooks.enable(hook, caller.projects, call.query.request_id, by=call.author)

    @_route(
        "DELETE",
        "/v1/webhooks/{webhook}",
        Permission(DEPLOYER, Scope.LOOKUP, action="remove_webhook"),
        summary="Remove a webhook",
        errors=CHANGE_ERRORS,
    )
    async def remove_webhook(self, call: Call[EndQuery, NoBody]) -> WebhooksReply:
        """Also remove its secret."""
        webhook = self._name(call)
        request_id = self.proposer.request_id(call.query.request_id)
        reply = await self.webhooks.remove(webhook, request_id, by=call.author)
        secrets = tuple(webhook_secret(one.project, webhook) for one in reply.webhooks)
        if secrets:
            await self.secrets.remove(secrets, request_id=RequestId(f"{request_id}/secret"), by=call.author)
        return reply

    def _name(self, call: Call[Any, Any]) -> WebhookId:
        """Return the webhook in the path, if it is in one of the caller's projects."""
        return self.webhooks.find(WebhookId(call.path["webhook"]), call.caller.can_access).id
