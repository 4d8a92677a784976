"""The marks that Orca puts on packets. No I/O."""

from typing import Final

FOR_REPLICA: Final = 0x20000000
"""The packet is meant for a replica; see `node.network.iptables.port_bindings`."""
FROM_CLIENT_ADDRESS: Final = 0x08000000
"""Its connection was opened from a client's address; see `node.network.client_addresses`."""
