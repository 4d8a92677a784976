"""Look an image up in the table of the apps that were tested with failover. The manual's page is from the same file."""

from functools import cache
from importlib.resources import files
from typing import Literal

import msgspec

from orca.model.images.pins import image_of
from orca.model.spec.service import ServiceSpec


class KnownApp(msgspec.Struct, frozen=True, kw_only=True):
    """What an app `loses` in a takeover with its default settings, and the `setting` that prevents that.

    It loses "memory" if it acknowledges writes before it stores them, and "files" if it stores some outside its
    volumes. `images` are the last parts of its repositories' names.
    """

    title: str
    images: tuple[str, ...]
    loses: Literal["", "memory", "files"] = ""
    setting: str = ""


def known_app(spec: ServiceSpec) -> KnownApp | None:
    """Return the app that `spec` runs, by the name of its image; None if that has not been tested."""
    repository = image_of(spec).partition("@")[0].rpartition("/")[2].partition(":")[0]
    return _apps_by_image().get(repository)


@cache
def _apps_by_image() -> dict[str, KnownApp]:
    table = files("orca.model.apps").joinpath("tested_apps.json").read_bytes()
    apps = msgspec.json.decode(table, type=list[KnownApp])
    return {image: app for app in apps for image in app.images}
