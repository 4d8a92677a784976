"""Describe previews."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from orca.cli.output.text_layout import clean, wrap
from orca.model.preview import Allowance, CopyView
from orca.model.units import format_bytes, format_duration

if TYPE_CHECKING:
    from orca.cli.output.console import Console


def preview_line(preview: CopyView, now_ms: int) -> str:
    """Format a preview as `pr-7: preview of shop; at pr-7.shop.example; no outgoing connections; expires in 3d`."""
    if preview.is_expired:
        return clean(f"{preview.project}: preview of {preview.source}; has expired, and is being deleted")
    names = {Allowance.OUTGOING: "outgoing connections"}
    withheld = [names.get(one, one.value) for one in Allowance if one.value not in preview.allows]
    expiry = "does not expire"
    if preview.expires_at_ms is not None:
        left_s = round((preview.expires_at_ms - now_ms) / 1000)
        expiry = f"expires in {format_duration(left_s)}" if left_s > 0 else "is due to be deleted"
    progress = f"did not get its data: {preview.failure}" if preview.failure else "getting its data"
    parts = (
        f"preview of {preview.source}",
        "" if preview.has_data else progress,
        f"at {', '.join(preview.domains)}" if preview.domains else "",
        f"no {', no '.join(withheld)}" if withheld else "",
        "" if preview.budget_bytes is None else f"may grow by {format_bytes(preview.budget_bytes)}",
        expiry,
    )
    return clean(f"{preview.project}: {'; '.join(filter(None, parts))}")


def show_previews(previews: Iterable[CopyView], now_ms: int, console: "Console") -> None:
    """Print a line for each preview."""
    for preview in previews:
        for line in wrap(preview_line(preview, now_ms), console.width):
            console.line(line, "red" if preview.failure and not preview.is_expired else "cyan")
