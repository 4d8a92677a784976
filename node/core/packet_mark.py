"""The mark on packets that are meant for a replica; see `node.network.iptables.port_bindings`. No I/O."""

from typing import Final

FOR_REPLICA: Final = 0x20000000
