"""Open a link in the user's browser."""

import sys
import webbrowser
from contextlib import suppress

import trio

from orca.cli.output.console import Console


async def open_in_browser(console: Console, url: str) -> None:
    """Open `url` if this host has a graphical browser. With $BROWSER, it returns only when that program ends."""
    # Without a display, `webbrowser` starts a text browser, which cannot run the page's scripts.
    has_display = sys.platform != "linux" or any(map(console.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")))
    if has_display and not console.as_json:
        # On macOS, a launcher that fails can break its pipe. The user can still open the printed link.
        with suppress(OSError):
            await trio.to_thread.run_sync(webbrowser.open, url, abandon_on_cancel=True)
