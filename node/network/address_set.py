"""A set of client addresses, which the gate can check quickly. No I/O."""

from bisect import bisect_right
from ipaddress import ip_address

import msgspec


class AddressSet(msgspec.Struct, frozen=True):
    """Addresses of one IP version. Each of the sorted, packed `bounds` begins or ends a range, in turns."""

    bounds: tuple[bytes, ...] = ()

    def __contains__(self, client: str) -> bool:
        """Return whether the set has the address `client`, which may be of either version."""
        packed = ip_address(client).packed
        if not self.bounds or len(packed) != len(self.bounds[0]):
            return False
        return bisect_right(self.bounds, packed) % 2 == 1
