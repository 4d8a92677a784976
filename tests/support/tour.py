"""The tour in getting-started.md: its commands, their expected output, and how to run them in `orca shell`."""

import re
from pathlib import Path
from typing import Final

from tests.support.images import WEB_IMAGE
from tests.support.paths import ROOT
from tests.support.screen import Screen
from tests.support.waiting import until

PAGE: Final = ROOT / "orca" / "docs" / "getting-started.md"
TOUR: Final = PAGE.read_text().partition("\n## A tour\n")[2].partition("\n## ")[0]
IMAGE: Final = "orca-test-tour:1"
DOCKERFILE: Final = f"""\
FROM {WEB_IMAGE}
RUN echo -e '#!/bin/sh\\necho did $1' > /manage && chmod +x /manage
CMD mkdir -p /tmp/www && echo hello > /tmp/www/index.html && echo serving && exec httpd -f -p 80 -h /tmp/www
"""
PROMPT: Final = " voters · "
SHOWN: Final = {
    "deploy orca/examples/hello": "hello is healthy",
    'generate "redis with 2 GB and a volume"': 'image = "redis',
    "plan service.toml": "1 to create",
    "deploy service.toml": "web is healthy",
    "status": "web.localhost",
    "top": "{alive} nodes",
    "top routes": "P95",
    "ps web": "ENDPOINT",
    "logs web -f": "serving",
    "logs web --summarize": "serving",
    "exec web.1 -- sh": "~ #",
    "run web -- ./manage migrate": "did migrate",
    "stats": "MEMORY",
    "stats --since 1h": "each bar is",
    "scale web=5": "web is healthy",
    "restart web": "web is healthy",
    "history web": "CAUSE",
    "rollback web": "web is healthy",
    "stop web && orca start web": "web is healthy",
    "events -f": "is ready",
    "rm web": "?",
}
"""The output that shows that each command worked."""
LEAVE: Final = {
    "top": ("q",),
    "top routes": ("q",),
    "logs web -f": ("C-c",),
    "exec web.1 -- sh": ("C-d",),
    "events -f": ("C-c",),
    "rm web": ("y", "Enter"),
}
"""Keys that end what does not end by itself."""
_WENT_WELL: Final = "leave the shell"
"""What `help exit` says, which runs only after exit code 0."""


def commands() -> list[str]:
    """What the tour gives to `orca`, without that word and what a comment says."""
    blocks = "".join(re.findall(r"```sh\n(.*?)```", TOUR, flags=re.DOTALL))
    found = [line.partition("  #")[0].partition(" # ")[0].strip() for line in blocks.splitlines()]
    return [line.removeprefix("orca ") for line in found if line.startswith("orca ") and line != "orca up"]


def lay_out(directory: Path, name: str = "web") -> None:
    """Put the files of the tour into `directory`, with its service called `name`."""
    text = re.findall(r"```toml\n(.*?)```", TOUR, flags=re.DOTALL)[0]
    (directory / "service.toml").write_text(text.replace("web", name).replace("nginx:alpine", IMAGE))
    (directory / "orca").symlink_to(ROOT / "orca")


def take(shown: Screen, command: str, *, name: str = "web", alive: str = "1 of 1") -> None:
    """Type `command` on an empty screen, see what it shows and that it ends well, and come back to the prompt."""
    expected = SHOWN[command].replace("web", name).format(alive=alive)

    def give() -> bool:
        shown.press("C-l")
        until(lambda: not any(text in shown.look() for text in (expected, _WENT_WELL)), "the screen is empty")
        shown.type(f"orca {command.replace('web', name)} && help exit")
        shown.press("Enter")
        if "--since" not in command or expected in shown.wait_for(_WENT_WELL):
            return True
        shown.wait_for(PROMPT)
        return False

    until(give, "the first metrics of the replicas are recorded", 60)
    shown.wait_for(expected)
    keys = LEAVE.get(command, ())
    shown.press(*keys)
    if "C-c" not in keys:
        shown.wait_for(_WENT_WELL)
    shown.wait_for(PROMPT)
