"""The Serf layer's view of a SWIM member."""

from typing import Protocol

from gossip.swim_and_serf_messages import Address


class MemberView(Protocol):
    """The fields of a SWIM member that the Serf layer reads."""

    @property
    def node(self) -> str:
        """The member's name."""
        ...

    @property
    def address(self) -> Address:
        """The member's gossip address."""
        ...

    @property
    def meta(self) -> bytes:
        """The member's encoded tags."""
        ...

    @property
    def version(self) -> bytes:
        """`[pmin, pmax, pcur, dmin, dmax, dcur]`."""
        ...
