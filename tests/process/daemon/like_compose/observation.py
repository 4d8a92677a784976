"""Turn what Docker shows of a project into flat facts, such as `plain-1 HostConfig.Init`, that can be compared.

Only spellings of the same thing are unified here. Each real difference belongs in `compose_differences.py`.
"""

import json
import re

from tests.support.images import docker

OF_ONE_RUN = re.compile(
    r"Id|Created|LogPath|\w+Path|GraphDriver.*|ExecIDs.*|State\.(Pid|StartedAt|FinishedAt|Health\.Log.*)"
    r"|NetworkSettings\.(Sandbox\w+|Networks\.\w+\.(\w+ID|Gateway|IPAddress|IPPrefixLen|MacAddress))"
)
"""IDs, times, addresses and the engine's own files, which also differ between two runs of Compose."""
ENGINE_DEFAULTS = {"Config.StopTimeout": 10, "HostConfig.RestartPolicy.Name": "no", "HostConfig.Isolation": "default"}
UNORDERED = ("CapAdd", "CapDrop", "MaskedPaths", "ReadonlyPaths")


def containers_of(project):
    """Return the inspected containers by service and number, found as a tool with Docker's socket finds them."""
    ids = docker("ps", "--all", "--quiet", "--filter", f"label=com.docker.compose.project={project}").split()
    found = {}
    for container in json.loads(docker("inspect", *ids)) if ids else ():
        labels = container["Config"]["Labels"]
        found[f"{labels['com.docker.compose.service']}-{labels['com.docker.compose.container-number']}"] = container
    return found


def facts_of(project):
    """Return everything that `docker inspect` shows of the containers, and of their networks and volumes."""
    containers = containers_of(project)
    facts = {}
    for name, container in containers.items():
        text = json.dumps(_by_key(container))
        for other_name, other in containers.items():
            text = text.replace(other["Id"], f"<{other_name}>").replace(other["Id"][:12], f"<{other_name}>")
        for path, value in _flattened(json.loads(text)):
            if not OF_ONE_RUN.fullmatch(path) and ENGINE_DEFAULTS.get(path) != value:
                facts[f"{name} {path}"] = value
    return facts


def _by_key(container):
    """Return `container` with its unordered lists as tables, so that an added entry does not shift the others."""
    container = json.loads(json.dumps(container))
    config, host = container["Config"], container["HostConfig"]
    config["Env"] = {name: f"={value}" for name, _, value in (entry.partition("=") for entry in config["Env"] or ())}
    config["ExposedPorts"] = dict.fromkeys(config.get("ExposedPorts") or (), True)
    host["Ulimits"] = {limit["Name"]: limit for limit in host["Ulimits"] or ()}
    for key in UNORDERED:
        host[key] = sorted(name.removeprefix("CAP_") for name in host[key] or ())
    container["Mounts"] = _mounts(container)
    container["NetworkSettings"]["Networks"] = _networks(container)
    return container


def _mounts(container):
    """Return the mounts by target. A request has four ways to ask for one, and `Mounts` shows the result."""
    host = container["HostConfig"]
    mounts = {mount["Destination"]: mount for mount in container["Mounts"]}
    for mount in mounts.values():
        mount["Mode"] = [flag for flag in mount.get("Mode", "").split(",") if flag not in {"", "rw", "ro"}]
        if mount["Type"] == "volume":
            volume = json.loads(docker("volume", "inspect", mount["Name"]))[0]
            mount.update(Mode=None, Options=volume["Options"])  # the engine's default relabelling is not written out

    for request in host.pop("Mounts", None) or ():
        mount = mounts[request["Target"]]
        mount["NoCopy"] = request.get("VolumeOptions", {}).get("NoCopy")
        mount["Size"] = request.get("TmpfsOptions", {}).get("SizeBytes")
    for target, text in (host.pop("Tmpfs", None) or {}).items():
        options = dict(option.partition("=")[::2] for option in text.split(",") if option not in {"", "rw"})
        size = options.pop("size", "0")
        size_bytes = int(size.removesuffix("m")) * (2**20 if size.endswith("m") else 1)
        mounts[target] = {"Type": "tmpfs", "Destination": target, "RW": True, "Size": size_bytes, "Options": options}

    for spelling in (host, container["Config"]):
        for key in ("Binds", "VolumesFrom", "Volumes"):
            spelling.pop(key, None)
    return mounts


def _networks(container):
    """Return the container's networks by their key in the Compose file, each with its own settings."""
    networks = {}
    for name, endpoint in container["NetworkSettings"]["Networks"].items():
        network = json.loads(docker("network", "inspect", name))[0]
        key = re.search(r"default|inside|fixed|none|host", name)[0]
        endpoint["Aliases"] = dict.fromkeys(endpoint["Aliases"] or (), True)
        endpoint.pop("DNSNames", None)  # the name, the aliases and the ID
        endpoint["Network"] = {field: network[field] for field in network.keys() - {"Id", "Created", "Containers"}}
        networks[key] = endpoint
    return networks


def _flattened(value, path=""):
    """Yield the path and value of each leaf. Go's zero values are left out, because the engine reads them as unset."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _flattened(inner, f"{path}.{key}" if path else key)
    elif isinstance(value, list) and any(isinstance(inner, dict) for inner in value):
        yield from _flattened(dict(enumerate(value)), path)
    elif value:
        yield path, value
