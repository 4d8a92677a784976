"""Put a project's previews into words. Never blocks."""

from collections.abc import Collection

from orca.model.previews import Allowance, CopyView
from orca.model.units import format_bytes, format_duration


def withheld_text(allows: Collection[str]) -> str:
    """Format what a preview is not allowed as `no outgoing connections, no backups`."""
    names = {Allowance.OUTGOING: "outgoing connections"}
    withheld = (allowance for allowance in Allowance if allowance.value not in allows)
    return ", ".join(f"no {names.get(allowance, allowance.value)}" for allowance in withheld)


def preview_text(preview: CopyView, now_ms: int) -> str:
    """Format a preview as `preview of shop; at pr-7.shop.example; no outgoing connections; expires in 3d`."""
    if preview.is_expired:
        return f"preview of {preview.source}; is being deleted"

    expiry = "does not expire"
    if preview.expires_at_ms is not None:
        left_s = round((preview.expires_at_ms - now_ms) / 1000)
        expiry = f"expires in {format_duration(left_s)}" if left_s > 0 else "is due to be deleted"
    progress = f"did not get its data: {preview.failure}" if preview.failure else "getting its data"
    parts = (
        f"preview of {preview.source}",
        "" if preview.has_data else progress,
        f"at {', '.join(preview.domains)}" if preview.domains else "",
        withheld_text(preview.allows),
        "" if preview.budget_bytes is None else f"may grow by {format_bytes(preview.budget_bytes)}",
        expiry,
    )
    return "; ".join(filter(None, parts))
