"""GPU inventory and requests."""

import msgspec

from orca.model.units import Bytes, format_bytes


class GpuFacts(msgspec.Struct, frozen=True, kw_only=True):
    """A GPU of a node. `id` is its UUID, which is stable across reboots.

    One that `is_partitioned` is in MIG mode, in which programs can use only its instances.
    """

    id: str
    model: str
    memory_bytes: Bytes
    is_partitioned: bool = False


class GpuRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Request for `count` exclusive GPUs whose name contains `model` and that have at least `memory_bytes`."""

    count: int = 1
    model: str = ""
    memory_bytes: Bytes | None = None

    def fits(self, device: GpuFacts) -> bool:
        """Return whether `device` satisfies the request."""
        if device.is_partitioned:
            return False
        return self.model.casefold() in device.model.casefold() and device.memory_bytes >= (self.memory_bytes or 0)

    def __str__(self) -> str:
        """Format as `2 GPUs (A100, 20 GiB)`."""
        named = ", ".join(
            part for part in (self.model, format_bytes(self.memory_bytes) if self.memory_bytes else "") if part
        )
        return f"{self.count} GPU{'' if self.count == 1 else 's'}" + (f" ({named})" if named else "")
