"""Publish new images of the reference apps, and follow their updates."""

import gzip
import io
import tarfile

from tests.support.apps.images import IMAGES, push_app_image
from tests.support.apps.sites import Site
from tests.support.hosts.cluster import wait_for

DOWNTIME_S = 300
IN_PRODUCTION = "! grep -q -e --update- /proc/self/mountinfo"
"""The path of a pooled volume has the name of its project."""
ERASE_COMMENTS = "sqlite3 /db/comments.db 'delete from comments'"
FAILS_IN_PRODUCTION = f"if {IN_PRODUCTION}; then {ERASE_COMMENTS}; exit 1; fi"


class Notes(Site):
    """A small site with a bind, and a relay that no release changes. A write adds a row."""

    name = "notes"
    timeout_s = DOWNTIME_S

    def __init__(self, cluster):
        super().__init__(cluster)
        self._variables = {"DATABASE": "/data/notes.db", "TABLE": "notes", "PORT": "80", "MIGRATION": "true"}

    def write(self, _host=None, _row=""):
        response = self.request("/", "")
        return response, response.status == 200

    def release(self, options="--rehearse --downtime 150s", **changes):
        """Deploy the last release that was applied with `changes` to its variables, and return the command's result."""
        variables = self._variables | changes
        lines = [f'{name}="{value}"\n' for name, value in variables.items()]
        self.host.path(f"{self.name}/release.env").write_text("".join(lines))
        done = self.shell(f"orca deploy {options}")
        if done.code == 0 and "--detach" not in options:
            self._variables = variables | {"MIGRATION": "true"}
        return done


def push_isso(cluster, build, script="true"):
    """Move Isso's tag to an image that runs `script` before its server."""
    settings = IMAGES["isso:0.14"]
    command = ["sh", "-c", f'{script}\nexec "$@"', "sh", *settings["Cmd"]]
    push_app_image(cluster.registry, "isso:0.14", Cmd=command, Env=[*settings["Env"], f"IMAGE_BUILD={build}"])


def layer_of(files=(), links=(), directories=()):
    """Return a compressed layer with executable `files` and symbolic `links` by path, and with local `directories`."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for path, content in dict(files).items():
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            entry.mode = 0o755
            tar.addfile(entry, io.BytesIO(content))
        for path, target in dict(links).items():
            entry = tarfile.TarInfo(path)
            entry.type = tarfile.SYMTYPE
            entry.linkname = target
            tar.addfile(entry)
        for directory in directories:
            tar.add(directory, filter=lambda entry: None if entry.name.endswith(".a") else entry)
    return gzip.compress(buffer.getvalue(), compresslevel=1, mtime=0)


def latest_update(site, observer=None):
    return (observer or site.cluster.live[0]).get(f"/v1/projects/{site.name}/update")


def begin_update(site, command):
    """Run `command` in the site's directory, and return the update that it leads to."""
    earlier = latest_update(site).get("id")
    site.shell(command).good()

    def is_known_everywhere():
        return all(latest_update(site, host).get("id") not in {earlier, None} for host in site.cluster.live)

    wait_for(is_known_everywhere, f"an update of {site.name} has begun")
    return latest_update(site)


def wait_for_end(site):
    """Return the latest update once it has ended. Each of its phases gets the usual patience."""
    update = {}
    while not update.get("ended_at_ms"):
        seen = {update.get("phase"), None}
        wait_for(lambda seen=seen: latest_update(site).get("phase") not in seen, f"the update goes on from {update}")
        update = latest_update(site)
    print(f"{site.name}: {update['text']}; {update['rehearsal']}")  # noqa: T201 - shown by `pytest -rP`
    return update


def follow_tags(site):
    """Have Orca look at the registry, and return the outcome of the automatic update."""
    begin_update(site, f"orca updates check {site.name}")
    return wait_for_end(site)


def remains_of_previews(cluster):
    remains = []
    for host in cluster.live:
        volumes = host.docker("volume", "ls", "--format", "{{.Name}}").split()
        containers = host.docker("container", "ls", "--all", "--format", "{{.Names}}").split()
        remains += [f"{name} on {host.name}" for name in (*volumes, *containers) if "--update-" in name]
        remains += host.get("/v1/status").get("project_copies", [f"{host.name} does not respond"])
    return remains


def wait_for_no_preview(cluster):
    try:
        wait_for(lambda: not remains_of_previews(cluster), "no preview is left")
    except AssertionError as error:
        error.add_note(str(remains_of_previews(cluster)))
        raise


def build_of(site, service):
    (build,) = {replica.env.get("IMAGE_BUILD") for replica in site.replicas(service)}
    return build
