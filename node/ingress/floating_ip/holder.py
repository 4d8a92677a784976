"""Compete for one floating IP, and keep it on the interface while this node holds it."""

import math
from contextlib import suppress
from typing import Final

import structlog
import trio

from node.cluster.setup import ClusterServices
from node.core.clock.real_clock import boot_clock
from node.core.ingress.public_address.eligibility import candidates, floating_candidates
from node.feature import NodeContext
from node.ingress import interface_addresses
from node.ingress.floating_ip import cloud_hook, neighbors
from node.ingress.floating_ip.lease_rpc import Action, FloatingLeases
from node.ingress.floating_ip.tenure import LEASE_MS, RELOAD_LEASE_MS, Tenure
from node.ingress.local_ingress import LocalIngress
from orca.timing.backoff import Backoff

_log = structlog.get_logger("orca.node")
POLL_S: Final = 0.2
RENEW_S: Final = 1.0
PROMISES_BELOW_S: Final = 3
PROBLEM_S: Final = 60.0
"""After a failure, other nodes are preferred for this long."""
HOOK_RETRY_S: Final = 10.0
ANNOUNCE: Final = Backoff(first_s=0.5, max_s=30.0)


class Holder:
    """Drives the `Tenure` of one address. `interface` is where the address is set, if it is."""

    def __init__(
        self,
        address: str,
        context: NodeContext,
        cluster: ClusterServices,
        local: LocalIngress,
        leases: FloatingLeases,
        started_at: float,
    ) -> None:
        self._address = address
        self._context = context
        self._node = context.identity.node
        self._replica = cluster.replica
        self._local = local
        self._leases = leases
        self._hook = context.config.public.floating_ip_command
        now, own = boot_clock(), [one for one in leases.leases(address) if one.node == self._node]
        left = interface_addresses.find_floating(address) if own else None
        self.tenure = Tenure(started_at, now, left.valid_s if left else 0)
        self.interface = left.interface if left else ""
        self.is_ready_for_reload = False
        self._name = own[0].holder if left else context.ids.fresh()
        self._is_routed = left is not None and left.valid_s > LEASE_MS / 1000  # only a reload leaves that much
        self._renew_at = self._problem_until = -math.inf
        self._announcing = trio.CancelScope()

    async def run(self) -> None:
        """Run until the floating IP is removed. A cancellation leaves the address to expire."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_without_leader)
            if self.interface:
                nursery.start_soon(self._announce, self._announcing)
            while self._address in self._replica.state.floating_ips:
                try:
                    await self._step(nursery)
                except OSError as error:
                    self._report(f"cannot set the address: {error.strerror}")
                await trio.sleep(POLL_S)
            await self._release()
            self._report("")
            nursery.cancel_scope.cancel()

    async def _step(self, nursery: trio.Nursery) -> None:
        address, now = self._address, boot_clock()
        if now > self._problem_until:
            self._report("")
        interface = self._local.floating_interfaces.get(address)
        best = floating_candidates(candidates(self._replica.state, self._context.observed.nodes), address)
        leases = self._leases.leases(address)
        is_outranked = self._node not in best
        can_hold = self.interface in {"", interface} and not self._local.facts.is_stopping
        if not interface or not can_hold or (is_outranked and not self.interface):
            await self._release()
            return
        is_free = all((one.node, one.holder) == (self._node, self._name) for one in leases)
        is_due = now >= self._renew_at or is_outranked
        if not is_due or not (self.interface or (is_free and self.tenure.may_claim(now))):
            return
        is_reload = self._local.is_reloading and self._is_routed
        answer = await self._leases.ask_leader(
            Action.HOLD_FOR_RELOAD if is_reload else Action.HOLD, address, self._name
        )
        if answer is False:
            self._drop()
        if not answer:
            return
        if is_outranked:
            # Only now is it certain that there is a quorum, without which the better node cannot take the address.
            await self._release()
            return
        self._renew_at = now + RENEW_S
        self._drop_if_expired()
        self.tenure.granted(now, RELOAD_LEASE_MS if is_reload else LEASE_MS)
        if not self.interface:
            await self._take(interface, nursery)
        elif self._set(interface):
            self.is_ready_for_reload = is_reload
            if len(leases) > 1 and not is_reload:
                await self._leases.ask_leader(Action.END_RELOAD, address, self._name)

    async def _take(self, interface: str, nursery: trio.Nursery) -> None:
        # A cloud's router responds for every address, and delivers to one host only.
        if not self._hook and await neighbors.is_in_use(interface, self._address):
            self._report("another machine on the network has this address; remove it there, or choose a free one")
        elif self._set(interface):
            _log.info("took the floating IP", address=self._address, interface=interface)
            self._announcing = trio.CancelScope()
            nursery.start_soon(self._announce, self._announcing)

    def _set(self, interface: str) -> bool:
        lifetime_s = self.tenure.lifetime_s(boot_clock())
        if lifetime_s:
            interface_addresses.set_floating(interface, self._address, lifetime_s)
            self.interface = interface
            self._drop_if_expired()  # the process may have been frozen since it read the clock
        return bool(lifetime_s and self.interface)

    async def _keep_without_leader(self) -> None:
        while True:
            await trio.sleep(POLL_S)
            self._drop_if_expired()
            now = boot_clock()
            is_short = self.interface and self.tenure.lifetime_s(now) < PROMISES_BELOW_S
            if is_short and await self._leases.collect_promises(self._address) and self.interface:
                self.tenure.confirmed(now)
                with suppress(OSError):  # the next renewal reports it
                    self._set(self.interface)

    async def _announce(self, scope: trio.CancelScope) -> None:
        with scope:
            await trio.lowlevel.checkpoint()
            while self._hook and not self._is_routed:
                problem = await cloud_hook.assign(self._hook, self._address, self._context.identity.name)
                if not problem:
                    break
                self._report(problem)
                await trio.sleep(HOOK_RETRY_S)
            if scope.cancel_called:
                return
            self._is_routed = True
            pause_s = 0.0
            self._report("")
            self._local.set_floating_held(self._address, is_held=True)
            repeat_at = trio.current_time() + cloud_hook.CALL_S if self._hook else math.inf
            while True:
                if trio.current_time() > repeat_at:  # the former holder's call may have finished after ours
                    repeat_at = math.inf
                    await cloud_hook.assign(self._hook, self._address, self._context.identity.name)
                with suppress(OSError):  # the link may be down for a moment
                    neighbors.announce(self.interface, self._address)
                pause_s = ANNOUNCE.after_s(pause_s)
                await trio.sleep(pause_s)

    def _drop_if_expired(self) -> None:
        if self.interface and not self.tenure.is_held(boot_clock()):
            self._drop()

    def _drop(self) -> None:
        self._announcing.cancel()
        if self.interface:
            interface_addresses.remove_floating(self._address)
            _log.info("gave up the floating IP", address=self._address)
        self.interface, self._is_routed = "", False
        self.tenure.give_up(boot_clock())
        self._local.set_floating_held(self._address, is_held=False)

    async def _release(self) -> None:
        self._drop()
        if any(one.holder == self._name for one in self._leases.leases(self._address)):
            name, self._name = self._name, self._context.ids.fresh()
            await self._leases.ask_leader(Action.RELEASE, self._address, name)

    def _report(self, problem: str) -> None:
        self._problem_until = boot_clock() + PROBLEM_S if problem else math.inf
        self._local.set_floating_problem(self._address, problem)
