"""From one node to another: whether it can be talked to from here, and what that takes where it cannot."""

from collections.abc import Callable
from ipaddress import ip_address
from typing import Final, TypeAlias

from orca.client import parse_address
from orca.errors import NodeUnreachableError, OrcaError
from orca.repl.known import Known

Ask: TypeAlias = Callable[[str], Known]
REASONS_MAX: Final = 3
NEEDED: Final = (
    "a node on another computer has to be started with `--api 0.0.0.0:6880`, and this program with a token in "
    "$ORCA_TOKEN (`orca token create --api NAME --role admin`) and a file with the cluster's CA in $ORCA_CA "
    "(`orca ca show --json | jq -r '.authorities[].certificate'`)"
)


def reach(good: Known, name: str, ask: Ask) -> tuple[str, Known]:
    """Where the node called `name` of the cluster that `good` tells of answers, and what it says.

    Raises NodeUnreachableError, which says why not.
    """
    api = good.apis.get(name)
    if api is None:
        raise NodeUnreachableError(f"{name} tells no address of its API; `orca nodes` says whether it lives")
    try:
        known = ask(api)
    except NodeUnreachableError as error:
        why = error.message
    except OrcaError as error:
        raise NodeUnreachableError(f"{name} at {api}: {error.message}", hint=NEEDED) from error
    else:
        # By default all nodes tell the same address, 127.0.0.1:6880, and whichever runs here answers at it.
        if (known.cluster, known.node) == (good.cluster, name):
            return api, known
        why = f"{known.node if known.cluster == good.cluster else 'another cluster'} answers at {api}"
    where = " listens on its own computer only, and here" if _is_loopback(api) else ":"
    raise NodeUnreachableError(f"{name}{where} {why}", hint=NEEDED)


def successor(good: Known, ask: Ask) -> tuple[str, Known] | None:
    """Who answers in place of the node that said `good`, and where; None when it knew of no other.

    Raises NodeUnreachableError, with the reasons, when none of the others can be talked to.
    """
    reasons = []
    for name in sorted(good.apis.keys() - {good.node}):
        try:
            return reach(good, name, ask)
        except NodeUnreachableError as error:
            reasons.append(error.message)
    if not reasons:
        return None
    more = f"; and {len(reasons) - REASONS_MAX} more" if len(reasons) > REASONS_MAX else ""
    raise NodeUnreachableError(f"no other node takes over: {'; '.join(reasons[:REASONS_MAX])}{more}", hint=NEEDED)


def _is_loopback(api: str) -> bool:
    try:
        return ip_address(parse_address(api).host).is_loopback
    except ValueError:
        return False
