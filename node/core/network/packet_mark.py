"""The marks that Orca puts on packets. No I/O."""

from typing import Final

FOR_REPLICA: Final = 0x20000000
"""The packet is meant for a replica; see `node.network.iptables.port_bindings`."""
FROM_CLIENT_ADDRESS: Final = 0x08000000
"""Its connection was opened from a client's address; see `node.network.client_addresses`."""
MAY_LEAVE: Final = 0x10000000
"""The packet has been held, or its connection need not be; see `node.network.packet_hold`."""
OWN_TRAFFIC_CLASS: Final = 0x8C
"""Tells another node that a connection is Orca's own. Its DSCP is one of those for local use (RFC 2474)."""
