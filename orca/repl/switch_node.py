"""Switch the shell to another node, or explain why none is reachable."""

from collections.abc import Callable
from ipaddress import ip_address
from typing import Final

from orca.client import parse_address
from orca.errors import NodeUnreachableError, OrcaError
from orca.repl.cluster_cache import ClusterCache

type Ask = Callable[[str], ClusterCache]
REASONS_MAX: Final = 3
REMOTE_ACCESS_HINT: Final = (
    "a node on another host must run with `--api 0.0.0.0:6880`, and the client needs a token in $ORCA_TOKEN (`orca "
    "token create --api NAME --role admin`) and the cluster CA file in $ORCA_CA (`orca ca show --json | jq -r "
    "'.authorities[].certificate'`)"
)


def reach(good: ClusterCache, name: str, ask: Ask) -> tuple[str, ClusterCache]:
    """Return the address and state of node `name` in the cluster of `good`. Raises NodeUnreachableError."""
    api = good.apis.get(name)
    if api is None:
        raise NodeUnreachableError(f"{name} advertises no API address; check its state with `orca nodes`")
    try:
        known = ask(api)
    except NodeUnreachableError as error:
        why = error.message
    except OrcaError as error:
        raise NodeUnreachableError(f"{name} at {api}: {error.message}", hint=REMOTE_ACCESS_HINT) from error
    else:
        # By default every node advertises 127.0.0.1:6880, which reaches whichever node runs on this host.
        if (known.cluster, known.node) == (good.cluster, name):
            return api, known
        why = f"{known.node if known.cluster == good.cluster else 'another cluster'} responds at {api}"
    where = " listens only on loopback; on this host," if _is_loopback(api) else ":"
    raise NodeUnreachableError(f"{name}{where} {why}", hint=REMOTE_ACCESS_HINT)


def find_replacement(good: ClusterCache, ask: Ask) -> tuple[str, ClusterCache] | None:
    """Find a replacement for the node in `good`. Return None if no other node is known.

    Raises NodeUnreachableError, with the reasons, if no other node is reachable.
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
    raise NodeUnreachableError(
        f"no other node is reachable: {'; '.join(reasons[:REASONS_MAX])}{more}", hint=REMOTE_ACCESS_HINT
    )


def _is_loopback(api: str) -> bool:
    try:
        return ip_address(parse_address(api).host).is_loopback
    except ValueError:
        return False
