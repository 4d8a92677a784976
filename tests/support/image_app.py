"""A service whose image says which version it is, for the tests of image pinning."""

import secrets
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.images import WEB_IMAGE, docker


def list_images(*args):
    """Return the output of `docker images ARGS`, which fails on the containerd store while any image is deleted."""
    for _ in range(10):
        try:
            return docker("images", *args)
        except subprocess.CalledProcessError as error:
            if b"not found" not in error.stderr:
                raise
    return docker("images", *args)


@dataclass
class App:
    """Source and service file in `path`."""

    path: Path
    project: str = field(default_factory=lambda: f"p{secrets.token_hex(4)}")

    @property
    def id(self):
        return f"{self.project}/app"

    @property
    def image(self):
        return f"{self.project}-app:latest"

    def source(self, version, *, base=WEB_IMAGE, more=""):
        (self.path / "src").mkdir(parents=True, exist_ok=True)
        (self.path / "src/version").write_text(version)
        (self.path / "src/Dockerfile").write_text(
            f"FROM {base}\nLABEL test.app={self.project}\nCOPY version /version\n{more}"
        )

    def service(self, *lines):
        head = ("[[service]]", 'name = "app"', 'stop_timeout = "500ms"', 'command = ["sleep", "600"]')
        (self.path / "service.toml").write_text("\n".join((*head, *lines, "")))

    def args(self, subcommand="deploy"):
        return subcommand, str(self.path / "service.toml"), "--project", self.project

    def build(self, tag):
        """Build as a user does, without Orca; return the image's ID."""
        return docker("build", "-q", "-t", tag, str(self.path / "src")).strip()

    def publish(self, tag):
        """Leave the image in the registry only, as a push from CI does; return its digest."""
        self.build(tag)
        digest = docker("push", tag).split("digest: ")[1].split()[0]
        docker("rmi", tag)
        return digest

    def images(self):
        return set(list_images("-aq", "--no-trunc", "--filter", f"label=test.app={self.project}").split())

    def clean(self):
        containers = docker("ps", "-aq", "--filter", f"label=test.app={self.project}").split()
        subprocess.run(["docker", "rm", "-fv", *containers], capture_output=True, check=False)
        for _ in range(2):  # a tagged parent can go only after its children
            subprocess.run(["docker", "rmi", "-f", *self.images()], capture_output=True, check=False)
