"""Wait until a change to a zone or a floating IP has taken effect."""

from collections.abc import Callable
from typing import Final

import trio

from orca.client.public_address import PublicAddressCalls
from orca.errors import ConflictError, NotAvailableError
from orca.model.ingress.domains import pattern_of
from orca.model.ingress.public_address import PublicAddressReply
from orca.model.nodes.ingress_facts import host_address

_WAIT_S: Final = 60.0
_FLOATING_PROBLEM_S: Final = 15.0
"""Time for the nodes to report on a new address, and for another to take over from one that fails."""
_HINT: Final = "the setting is stored and Orca keeps trying; see `orca address`"


async def wait_for_zone(calls: PublicAddressCalls, name: str) -> PublicAddressReply:
    """Wait for the update of a zone or of one domain. Raises NotAvailableError if it fails."""
    name = pattern_of(name)

    def problem(reply: PublicAddressReply) -> str:
        zones = {name, *(one.zone for one in reply.domains if one.domain == name)}
        return next((one.problem for one in reply.zones if one.zone in zones and one.problem), "")

    def is_done(reply: PublicAddressReply) -> bool:
        return not any(one.is_pending for one in reply.domains if name in {one.zone, one.domain})

    reply = await _poll(calls, lambda reply: bool(problem(reply)) or is_done(reply))
    if problem(reply) or not is_done(reply):
        raise NotAvailableError(
            f"{name} was not updated: {problem(reply) or 'the leader has not finished'}", hint=_HINT
        )
    return reply


async def wait_for_adoption(calls: PublicAddressCalls, domain: str) -> PublicAddressReply:
    """Raises ConflictError if the cluster could not take the domain over."""
    reply = await wait_for_zone(calls, domain)
    for one in reply.domains:
        if one.domain == pattern_of(domain) and one.problem:
            raise ConflictError(f"{one.domain} {one.problem}", hint=one.fix)
    return reply


async def wait_for_holder(calls: PublicAddressCalls, text: str) -> PublicAddressReply:
    """Raises NotAvailableError if no node takes the floating IP."""
    address, patient_until = host_address(text), trio.current_time() + _FLOATING_PROBLEM_S

    def is_settled(reply: PublicAddressReply) -> bool:
        is_late = trio.current_time() > patient_until
        return any(one.holder or (one.problem and is_late) for one in reply.floating_ips if one.address == address)

    reply = await _poll(calls, is_settled)
    for one in reply.floating_ips:
        if one.address == address and not one.holder:
            raise NotAvailableError(f"{address} has no holder: {one.problem or 'no node got its lease'}", hint=_HINT)
    return reply


async def _poll(calls: PublicAddressCalls, is_settled: Callable[[PublicAddressReply], bool]) -> PublicAddressReply:
    deadline = trio.current_time() + _WAIT_S
    while True:
        await trio.sleep(0.25)
        reply = await calls.get()
        if is_settled(reply) or trio.current_time() > deadline:
            return reply
