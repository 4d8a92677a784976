"""Webhooks: handlers and routes of `/v1/webhooks`. Git hosts call elsewhere, at the ingress (`node/pushes`)."""

from typing import Any, Final

import msgspec

from node.api.call import CHANGE_ERRORS, BodyKind, Call, NoBody, NoQuery, Route
from node.api.params import EndQuery
from node.api.secrets import pass_on
from orca.errors import InvalidRequestError, NotFoundError
from orca.model.ids import RequestId, WebhookId
from orca.model.webhook_view import WebhookRequest, WebhooksReply, webhook_secret

_WEBHOOK: Final = {"webhook": "the webhook's name"}


def _name(call: Call[Any, Any]) -> WebhookId:
    """The one that is meant, of a project of the caller."""
    return call.control.webhooks.find(WebhookId(call.path["webhook"]), call.caller.sees).id


async def list_webhooks(call: Call[NoQuery, NoBody]) -> WebhooksReply:
    """`GET /v1/webhooks`."""
    reply = call.control.webhooks.list()
    return msgspec.structs.replace(
        reply, webhooks=tuple(one for one in reply.webhooks if call.caller.sees(one.project))
    )


async def create_webhook(call: Call[NoQuery, WebhookRequest]) -> WebhooksReply:
    """`PUT /v1/webhooks/{webhook}`: its secret is sealed first, so one without is never there."""
    control, request, webhook = call.control, call.body, WebhookId(call.path["webhook"])
    call.caller.check_project(request.project)
    control.webhooks.check(webhook, request, call.caller.sees)
    reply = await pass_on(call, lambda member: member.about_webhooks.create(webhook, request))
    if reply is not None:
        return reply
    request_id = control.request_id(request.request_id)
    value = {webhook_secret(request.project, webhook): request.secret.encode()}
    async with control.webhooks.creating:
        await control.catch_up()  # another node may just have made one of this name, whose secret this would replace
        if control.webhooks.is_new(webhook, request):
            await control.secrets.set(value, request_id=RequestId(f"{request_id}/secret"), by=call.author)
        return await control.webhooks.create(webhook, request, call.caller.projects, by=call.author)


async def run_webhook(call: Call[NoQuery, NoBody]) -> WebhooksReply:
    """`POST /v1/webhooks/{webhook}/run`."""
    control, webhook = call.control, _name(call)
    control.webhooks.look(webhook)
    reply = control.webhooks.list()
    return msgspec.structs.replace(reply, webhooks=tuple(one for one in reply.webhooks if one.id == webhook))


async def remove_webhook(call: Call[EndQuery, NoBody]) -> WebhooksReply:
    """`DELETE /v1/webhooks/{webhook}`: its secret goes with it."""
    control, webhook = call.control, _name(call)
    request_id = control.request_id(call.query.request_id)
    reply = await control.webhooks.remove(webhook, request_id, by=call.author)
    secrets = tuple(webhook_secret(one.project, webhook) for one in reply.webhooks)
    if secrets:
        await control.secrets.remove(secrets, request_id=RequestId(f"{request_id}/secret"), by=call.author)
    return reply


WEBHOOK_ROUTES: Final = (
    Route(
        method="GET",
        path="/v1/webhooks",
        handler=list_webhooks,
        summary="Branches at git hosts that are deployed when they change; never a secret",
        tag="deploys",
        reply=WebhooksReply,
    ),
    Route(
        method="PUT",
        path="/v1/webhooks/{webhook}",
        handler=create_webhook,
        summary="Deploy a branch whenever its git host calls",
        tag="deploys",
        reply=WebhooksReply,
        body=BodyKind.JSON,
        request=WebhookRequest,
        errors=(InvalidRequestError, *CHANGE_ERRORS),
        variables=_WEBHOOK,
    ),
    Route(
        method="POST",
        path="/v1/webhooks/{webhook}/run",
        handler=run_webhook,
        summary="Look now whether the branch has changed, as if the git host had called",
        tag="deploys",
        status=202,
        reply=WebhooksReply,
        errors=(NotFoundError,),
        variables=_WEBHOOK,
    ),
    Route(
        method="DELETE",
        path="/v1/webhooks/{webhook}",
        handler=remove_webhook,
        summary="Answer the git host no more",
        tag="deploys",
        reply=WebhooksReply,
        query=EndQuery,
        errors=CHANGE_ERRORS,
        variables=_WEBHOOK,
    ),
)
