"""The attachment of a container to a bridge network."""

import msgspec


class Attachment(msgspec.Struct, frozen=True, kw_only=True):
    """`bridge` is an interface of the host. `namespace` is the container's network namespace file, new for each run.

    The address `is_static` if the container asked for it.
    """

    bridge: str
    address: str
    namespace: str
    is_static: bool = False
