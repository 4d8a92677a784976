"""The messages of the gate, which `python -m tests.recorded` records.

A gate keeps running through upgrades until its last connection ends, so it may meet the daemon of any later release.
Every set has one member, because the order of a larger one differs from run to run.
"""

from ipaddress import ip_address

from node.app_data.replication.permits.permit import Permit
from node.ingress.gate import messages as gate
from node.ingress.gate.links import LinkRequest
from node.network.address_set import AddressSet
from orca.model.failover.settings import WriteHold

KEY = b"k" * 32
CLIENT = "203.0.113.7"
HOLD = WriteHold(project="shop", group="g1", epoch=5, timeout_s=30.0)
ENTRANCE = gate.Entrance(kind=gate.FOR_CLIENTS, host="0.0.0.0", port=6379)
PUBLISHED = gate.Destination(service="shop/store", port=6379)
ON_LOOPBACK = gate.Destination(service="shop/store", port=6379, allocation="aaaaaaaaaaaa", is_held=False)
REPLICAS = (
    gate.Replica(allocation="aaaaaaaaaaaa", hosts=("10.48.0.2",), ports={6379: 16379}),
    gate.Replica(allocation="bbbbbbbbbbbb", node="n-2", is_preferred=False, distance=1),
)
BANNED = AddressSet((ip_address("198.51.100.0").packed, ip_address("198.51.101.0").packed))
TABLE = gate.Table(
    services={"shop/store": gate.Service(replicas=REPLICAS, hold=HOLD, wait_s=20.0)},
    ports={6379: PUBLISHED},
    banned={6379: (BANNED,)},
    loopback_ports={"127.0.0.1": {6380: ON_LOOPBACK}},
    peers={"n-2": gate.Peer(host="10.48.1.1", port=6883, key=b"p" * 32)},
    nodes=frozenset({"n-2"}),
    key=KEY,
)


def gate_messages():
    """Yield the kind, name and value of each message between a daemon and its gate, and between two gates."""
    from_daemon = (
        TABLE,
        gate.Listen(ENTRANCE),
        gate.Unlisten(ENTRANCE),
        gate.Adopt(destination=PUBLISHED, client=CLIENT, received=b"PING"),
        gate.Join(destination=PUBLISHED, node="n-2", hold=HOLD),
        gate.Reply(7, is_done=True, has_socket=True),
        gate.Grant(Permit(hold=HOLD, live=b"/pool/shop-g1/live", live_id=b"i" * 16, transaction=42, until=1234.5)),
        gate.Finish(),
    )
    for message in from_daemon:
        yield "to_gate", type(message).__name__, message

    services = frozenset({"shop/store"})
    from_gate = (
        gate.Listen(ENTRANCE),
        gate.Hello(build="0123456789abcdef", pid=4321, table=TABLE),
        gate.Applied(),
        gate.Load(services=services, replicas=frozenset({"aaaaaaaaaaaa"}), used=services, is_crowded=True),
        gate.Confirm(6, HOLD),
        gate.Dial(number=7, node="n-2", destination=PUBLISHED, client=CLIENT),
    )
    for message in from_gate:
        yield "from_gate", type(message).__name__, message

    yield "gate_link", "request", LinkRequest(key=KEY, destination=PUBLISHED, client=CLIENT, needs_hold=True)
