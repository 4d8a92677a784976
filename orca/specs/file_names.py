"""The names under which service files are found in a directory."""

from typing import Final

SERVICE_TREE: Final = "services"
"""The directory that has a `<project>/service.toml` for each project."""
COMPOSE_NAMES: Final = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
OVERRIDE_NAMES: Final = tuple(
    f"{stem}.override.{extension}" for stem in ("compose", "docker-compose") for extension in ("yml", "yaml")
)
FILE_NAMES: Final = ("service.toml", *COMPOSE_NAMES)
