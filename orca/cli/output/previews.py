"""Describe previews."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from orca.cli.output.text_layout import clean, wrap
from orca.messages.previews import preview_text
from orca.model.previews import CopyView

if TYPE_CHECKING:
    from orca.cli.output.console import Console


def preview_line(preview: CopyView, now_ms: int) -> str:
    """Format a preview as `pr-7: preview of shop; at pr-7.shop.example; no outgoing connections; expires in 3d`."""
    return clean(f"{preview.project}: {preview_text(preview, now_ms)}")


def show_previews(previews: Iterable[CopyView], now_ms: int, console: Console) -> None:
    """Print a line for each preview."""
    for preview in previews:
        for line in wrap(preview_line(preview, now_ms), console.width):
            console.line(line, "red" if preview.failure and not preview.is_expired else "cyan")
