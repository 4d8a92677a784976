"""Look at volumes through Orca's API, and at their files on a host's disk."""

import os
from pathlib import Path

from tests.support.hosts.cluster import wait_for


def view(cluster, volume):
    """Return a volume as the first host with a running daemon reports it; {} if there is none."""
    host = next(one for one in cluster.live if not one.has_ended)
    return next(iter(host.get(f"/v1/volumes?volume={volume}").get("volumes", ())), {})


def owners(cluster, volume):
    return [one["node_name"] for one in view(cluster, volume)["locations"]]


def volume_of(cluster, service):
    """Return the ID of the only volume that `service` keeps data in."""
    volumes = cluster.live[0].get("/v1/volumes")["volumes"]
    (found,) = (
        one for one in volumes if one["locations"] and any(user["service"] == service for user in one["mounts"])
    )
    return f"{found['project']}/{found['name']}"


def wait_for_phase(cluster, volume, phase):
    def reached():
        move = view(cluster, volume).get("move") or {}
        assert phase == "failed" or move.get("phase") != "failed", move["message"]
        return move if move.get("phase") == phase else None

    return wait_for(reached, f"the move of {volume} is {phase}")


def wait_for_cleanup(cluster, volume):
    """Wait until no node has anything left to do, and return the data that is set aside."""
    wait_for(lambda: all(one["path"] for one in view(cluster, volume)["leftovers"]), f"{volume} is cleaned up")
    return view(cluster, volume)["leftovers"]


def docker_volumes(host):
    return host.docker("volume", "ls", "-q").split()


def disk_path(host, path):
    """Translate a path that the daemon of `host` reports, including those below its own mounts."""
    return Path(f"/proc/{host.init}/root", os.path.relpath(path, "/"))
