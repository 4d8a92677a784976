"""How to install Docker's buildx plugin on Debian 12, which has no package for it."""

from typing import Final

_URL: Final = "https://github.com/docker/buildx/releases/download/v0.29.1/buildx-v0.29.1.linux-"
"""This version works with Debian 12's Docker 20.10. Docker's own package would need its repository, and
recommends a CLI that replaces Debian's."""
_PATH: Final = "/usr/local/lib/docker/cli-plugins/docker-buildx"
DEBIAN_12_COMMAND: Final = f"curl -fL --create-dirs -o {_PATH} {_URL}$(dpkg --print-architecture) && chmod +x {_PATH}"
