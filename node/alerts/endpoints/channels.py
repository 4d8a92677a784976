"""Notification channels: `/v1/channels`. No response contains an address."""

from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from consensus.state.queries.secrets.own_secrets import stored_id
from node.alerts.notifications.channel_management import ChannelService
from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import EndQuery
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.cluster.endpoints.secrets import forward_to_member
from node.cluster.secrets import SecretControl
from node.core.state.proposer import Proposer
from orca.errors import InvalidRequestError, NotDeliveredError, NotFoundError
from orca.model.alerts.notification_channels import (
    CHANNEL_NAME,
    ChannelRequest,
    ChannelsReply,
    ChannelTestReply,
    channel_secret,
)
from orca.model.ids import ChannelName, RequestId, SecretId
from orca.specs.cron_schedule import daily_schedule

_route: Final = partial(route, tag="alerts", variables={"channel": "Channel name"})


@dataclass(frozen=True)
class ChannelEndpoints:
    """Routes that manage and test notification channels."""

    channels: ChannelService
    secrets: SecretControl
    proposer: Proposer

    @_route(
        "GET",
        "/v1/channels",
        Permission(VIEWER, Scope.CLUSTER),
        summary="List notification channels, without their addresses",
    )
    async def list_channels(self, call: Call[NoQuery, NoBody]) -> ChannelsReply:
        return self.channels.list()

    @_route(
        "PUT",
        "/v1/channels/{channel}",
        Permission(ADMIN, Scope.CLUSTER, action="put_channel"),
        summary="Create or update a notification channel",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def put_channel(self, call: Call[NoQuery, ChannelRequest]) -> ChannelsReply:
        """The address is stored as a secret first, so a channel never exists without one."""
        request, name = call.body, _name(call)
        if not CHANNEL_NAME.fullmatch(name):
            raise InvalidRequestError(
                f"invalid channel name {name[:80]!r}: must be 1 to 64 letters, digits, '_', '.' or '-'"
            )
        if bool(request.address) == bool(request.secret):
            raise InvalidRequestError("specify exactly one of `address` and `secret`")
        if request.address and "://" not in request.address:
            raise InvalidRequestError("invalid address: missing scheme, as in json://host/path or slack://…")
        try:
            daily_schedule(request.daily_at or "00:00", request.time_zone)
        except ValueError as error:
            raise InvalidRequestError(str(error)) from error
        if request.secret:
            return await self.channels.put(
                name, stored_id(self.proposer.state, request.secret), request, by=call.author
            )
        reply = await forward_to_member(
            call, self.secrets, lambda member: member.about_alerts.put_channel(name, request)
        )
        if reply is not None:
            return reply
        request_id, address = RequestId(f"{self.proposer.request_id(request.request_id)}/address"), request.address
        secret = await self.secrets.set_own(
            channel_secret(name), address.encode(), request_id=request_id, by=call.author
        )
        return await self.channels.put(name, secret, request, by=call.author)

    @_route(
        "DELETE",
        "/v1/channels/{channel}",
        Permission(ADMIN, Scope.CLUSTER, action="remove_channel"),
        summary="Remove a notification channel and its address",
        errors=CHANGE_ERRORS,
    )
    async def remove_channel(self, call: Call[EndQuery, NoBody]) -> ChannelsReply:
        """Also remove the address, unless it is stored in a user-named secret."""
        name = _name(call)
        request_id = self.proposer.request_id(call.query.request_id)
        reply = await self.channels.remove(name, request_id, by=call.author)
        own: SecretId = channel_secret(name)
        if any(one.secret == own for one in reply.channels):
            await self.secrets.remove((own,), request_id=RequestId(f"{request_id}/address"), by=call.author)
        return reply

    @_route(
        "POST",
        "/v1/channels/{channel}/test",
        Permission(ADMIN, Scope.CLUSTER, action="test_channel", is_audited_here=True),
        summary="Send a test notification to a channel",
        errors=(NotFoundError, NotDeliveredError),
    )
    async def test_channel(self, call: Call[NoQuery, NoBody]) -> ChannelTestReply:
        """Send from this node; a worker forwards the request to a node that can decrypt the address."""
        name = _name(call)
        reply = await forward_to_member(call, self.secrets, lambda member: member.about_alerts.test_channel(name))
        return reply if reply is not None else await self.channels.test(name)


def _name(call: Call[Any, Any]) -> ChannelName:
    return ChannelName(call.path["channel"])
