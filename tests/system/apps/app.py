"""Load the folders of the catalog, and divide the apps into groups that share a cluster."""

import importlib
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

CATALOG = Path(__file__).with_name("catalog")
GROUP_SIZE_MIN = 4


@dataclass(frozen=True)
class App:
    """An app's folder, and the keys of its `app.toml`."""

    folder: Path
    title: str
    images: list[str]
    """The last path component of each official repository. `orca deploy` recognizes the app by these."""
    version: str
    service: str
    """The service in the Compose file that clients use."""
    port: int
    """The port that this service publishes. It differs from that of every other app."""
    storage: str
    """How the app stores its data."""
    client: str
    write: str
    """What the probe's single write is."""
    container_port: int = 0
    """The port in the container, if it is not `port`."""
    loses: str = ""
    """With its defaults, the app acknowledges writes that are only in "memory", or in "files" outside its volumes."""
    loses_by_chance: bool = False
    """It keeps a write in memory so briefly that a power cut may find none there."""
    setting: str = ""
    """The instruction that ends that loss. `orca deploy` prints it."""
    earlier_version: str = ""
    """The app is deployed in this version, and then updated."""
    requirements: list[str] = field(default_factory=list)
    """The Python packages that the probe imports."""
    first_run: list[str] = field(default_factory=list)
    """A command that the operator runs once in the service's container, usually to create an account."""
    based_on: str = ""
    """A directory of the checkout with further files for the project."""
    note: str = ""
    """A sentence for the manual about anything that differs from the makers' defaults."""

    @property
    def name(self):
        return self.folder.name.replace("_", "-")

    @property
    def package(self):
        return f"{__package__}.catalog.{self.folder.name}"

    def build_images(self):
        """Return the images of every version that the stage runs. They are built unless the cache has them."""
        recipe = importlib.import_module(f"{self.package}.image")
        images = recipe.images(self.version)
        if self.earlier_version:
            images += recipe.images(self.earlier_version)
        return images


def load_apps():
    """Return every app of the catalog by name."""
    apps = {}
    for file in sorted(CATALOG.glob("*/app.toml")):
        app = App(file.parent, **tomllib.loads(file.read_text()))
        apps[app.name] = app
    return apps


def into_groups(apps):
    """Divide the apps into groups of at least `GROUP_SIZE_MIN`, unless there are fewer than that."""
    # A group with an app that needs a setting has a second power cut, so those apps stay together.
    ordered = sorted(apps, key=lambda app: (not app.setting, app.name))
    count = max(1, len(ordered) // GROUP_SIZE_MIN)

    groups = []
    for number in range(count):
        start = number * len(ordered) // count
        end = (number + 1) * len(ordered) // count
        groups.append(ordered[start:end])
    return groups
