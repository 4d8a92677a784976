"""Claim subnets through Raft, and hand out their parts to Docker networks."""

import json
from collections.abc import Awaitable, Callable, Collection
from ipaddress import IPv4Network
from typing import Final

import structlog
import trio

from consensus.state.commands import ClaimSubnet
from node.core.state.proposer import Proposer
from node.core.tasks.callback_hooks import Hook
from node.network.host_commands import run_command
from node.network.subnet_plan import choose_range, explain_shortage, next_bridge_subnet, next_subnet
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.ids import NodeId

_log = structlog.get_logger("orca.network")
CLAIM_S: Final = 5.0
"""Without a quorum, a container starts on one of Docker's own subnets after this long."""
_DEFAULT_ROUTE_PREFIX: Final = 7
"""VPN clients replace the default route with a few very wide ones, which say nothing about the addresses in use."""


async def host_routes(*, except_device: str = "") -> list[IPv4Network]:
    """Return the destinations in the host's main routing table. Raises RuntimeUnavailableError."""
    routes = json.loads(await run_command(["ip", "-4", "-json", "route", "show"]) or "[]")
    unicast = (one for one in routes if "type" not in one)
    listed = (one["dst"] for one in unicast if one["dst"] != "default" and one.get("dev") != except_device)
    return [one for one in map(IPv4Network, listed) if one.prefixlen > _DEFAULT_ROUTE_PREFIX]


class SubnetAllocator:
    """The subnets of node `own` within the cluster's range; `whole` is the configured one.

    `problem` is the reason why the last claim failed.
    `drop_stale_routes` returns the names of the nodes that may still route the subnets of former nodes.
    """

    def __init__(
        self, own: NodeId, whole: IPv4Network, proposer: Proposer, drop_stale_routes: Callable[[], Awaitable[list[str]]]
    ) -> None:
        self._drop_stale_routes = drop_stale_routes
        self._own = own
        self._configured = whole
        self._proposer = proposer
        self._claiming = trio.Lock()
        self.problem = ""
        self._shortage = ""
        self.shortage_changed = Hook[[str]]()
        """Called with the reason while the range has no subnet at all for this node, and with "" afterwards."""

    def cluster_range(self, routes: Collection[IPv4Network] = ()) -> IPv4Network:
        """Return the range from which nodes claim subnets. `routes` matter only before the first claim."""
        state = self._proposer.state
        claimed = [*(subnet for node in state.nodes.values() for subnet in node.subnets), *state.retired_subnets]
        return choose_range(self._configured, claimed, routes)

    async def ensure_subnet(self) -> bool:
        """Claim this node's first subnet unless it has one; return whether it has one now."""
        async with self._claiming:
            record = self._proposer.state.nodes.get(self._own)
            return record is not None and (bool(record.subnets) or await self._claim())

    async def subnet_for(self, network: str, taken: Collection[str]) -> str | None:
        """Return a subnet outside `taken` for a new Docker network; None to let Docker choose."""
        used = [IPv4Network(one, strict=False) for one in taken if ":" not in one]
        async with self._claiming:
            while (record := self._proposer.state.nodes.get(self._own)) is not None:
                if (found := next_bridge_subnet(record, network, used)) is not None:
                    return str(found)
                if not await self._claim():
                    break
        return None

    async def _claim(self) -> bool:
        problem = "the cluster did not confirm a subnet in time"
        with trio.move_on_after(CLAIM_S):
            try:
                await self._commit_free_subnet()
                problem = ""
            except OrcaError as error:
                problem = error.message
        if problem and problem != self.problem:
            _log.warning("cannot claim a subnet of the cluster network", reason=problem)
        self.problem = problem
        if not problem:
            self._report_shortage("")
        return not problem

    def _report_shortage(self, shortage: str) -> None:
        if shortage != self._shortage:
            self._shortage = shortage
            self.shortage_changed(shortage)

    async def _commit_free_subnet(self) -> None:
        proposer = self._proposer
        routes = await host_routes()
        whole, avoided = self.cluster_range(routes), list(routes)
        if await self._commit_subnet(whole, avoided, reusable=()):
            return
        if retired := set(proposer.state.retired_subnets):
            if silent := await self._drop_stale_routes():
                raise NotAvailableError(
                    f"the free subnets of {whole} belonged to former nodes, and {', '.join(silent)} may still "
                    "route them; start that node. If it is gone for good, `orca nodes rm` gives it up with its volumes"
                )
            if await self._commit_subnet(whole, avoided, reusable=retired):
                return
        shortage = explain_shortage(whole, routes)
        record = proposer.state.nodes.get(self._own)
        if record is not None and not record.subnets:
            self._report_shortage(shortage)
        raise NotAvailableError(shortage)

    async def _commit_subnet(self, whole: IPv4Network, avoided: list[IPv4Network], reusable: Collection[str]) -> bool:
        """Claim a subnet outside `avoided` that no former node has had, unless it is `reusable`."""
        proposer = self._proposer
        while True:
            retired = [IPv4Network(one) for one in proposer.state.retired_subnets if one not in reusable]
            subnet = next_subnet(whole, self._own, proposer.state.nodes.values(), [*avoided, *retired])
            if subnet is None:
                return False
            try:
                await proposer.commit(ClaimSubnet(node=self._own, subnet=str(subnet), at_ms=proposer.clock.wall()))
            except ConflictError:
                avoided.append(subnet)
            else:
                return True
