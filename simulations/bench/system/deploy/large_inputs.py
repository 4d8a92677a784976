"""Time commands on large inputs, beside Docker's own commands on the same host."""

import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from simulations.bench.docker_sandbox import until
from simulations.bench.system.deploy.clusters import OrcaCluster
from simulations.bench.system.deploy.parts import TIMEOUT_S, Results, Users
from simulations.bench.system.deploy.source_change import use_engines_buildx
from tests.support.hosts.host import Host
from tests.support.images import WEB_IMAGE

FIRST_BUILD: Final = "first build of 50,000 files"
SECOND_BUILD: Final = "second build, which copies 50,000 unchanged files"
BUILD_BESIDE: Final = "second build beside 50,000 files"
_CONTEXT_FILES: Final = 50_000
_COPIED_FILES: Final = 20_000
_LARGE_BYTES: Final = 200 * 2**20
_LINES: Final = 100_000
_SETTLE_S: Final = 4.0
"""Orca sends a file again if it had only just changed."""
_IDLE: Final = "command: sleep 9999, init: true, stop_grace_period: 1s"
_LOG_SCRIPT: Final = f"seq -f 'GET /page/%g 200 in 12 ms' {_LINES} 2>/dev/null || seq {_LINES}; exec sleep 9999"


def builds_on_orca(hosts: Sequence[Host], _users: Users) -> Results:
    """Time `orca deploy`, without the rollout."""
    OrcaCluster(hosts[:1])
    return _builds(hosts[0], "orca deploy --detach")


def builds_on_docker(hosts: Sequence[Host], _users: Users) -> Results:
    """Time `docker build`."""
    return _builds(hosts[0], "docker build --quiet .")


def _builds(host: Host, command: str) -> Results:
    use_engines_buildx(host)
    name = _new_directory(host)
    project = host.path(name)
    _write_small_files(project / "node_modules", _CONTEXT_FILES)
    (project / "compose.yaml").write_text(f"services: {{web: {{build: ., {_IDLE}}}}}\n")

    def build(copied: str) -> float:
        (project / "Dockerfile").write_text(f"FROM {WEB_IMAGE}\n{copied}COPY app.js /\n")
        (project / "app.js").write_text(str(time.time_ns()))
        time.sleep(_SETTLE_S)
        return _seconds(host, name, command)

    modules = "COPY node_modules /node_modules\n"
    results = {FIRST_BUILD: build(modules), SECOND_BUILD: build(modules)}
    build("")  # BuildKit deletes its copy of the files
    return results | {BUILD_BESIDE: build("")}


def copies_on_orca(hosts: Sequence[Host], _users: Users) -> Results:
    """Time `orca cp` and `orca logs`."""
    host = hosts[0]
    OrcaCluster([host])
    name = _new_inputs(host)
    service = f'{{image: "{WEB_IMAGE}", command: [sh, -c, "{_LOG_SCRIPT}"], init: true, stop_grace_period: 1s}}'
    host.path(f"{name}/compose.yaml").write_text(f"services: {{web: {service}}}\n")
    _seconds(host, name, "orca deploy")
    return _copies(host, name, "orca", f"{name}/web")


def copies_on_docker(hosts: Sequence[Host], _users: Users) -> Results:
    """Time `docker cp` and `docker logs`."""
    host = hosts[0]
    name = _new_inputs(host)
    host.run("docker", "run", "--detach", "--init", f"--name={name}", WEB_IMAGE, "sh", "-c", _LOG_SCRIPT).good()
    return _copies(host, name, "docker", name)


def _copies(host: Host, directory: str, program: str, container: str) -> Results:
    def has_logged() -> bool:
        return str(_LINES) in host.run(program, "logs", "--tail=1", container).good().out

    until(has_logged, "the container has written its log", timeout_s=TIMEOUT_S, pause_s=1.0)
    time.sleep(_SETTLE_S)
    results = {"read 100,000 log lines": _seconds(host, directory, f"{program} logs {container} > log")}
    assert len(host.path(f"{directory}/log").read_bytes().splitlines()) == _LINES, "the log is complete"

    for kind in ("small", "large"):
        results[f"copy in: {kind}"] = _seconds(host, directory, f"{program} cp {kind} {container}:/{kind}")
        results[f"copy out: {kind}"] = _seconds(host, directory, f"{program} cp {container}:/{kind} {kind}-back")
    return results


def binds_on_orca(hosts: Sequence[Host], _users: Users) -> Results:
    """Time the first deploy of a service whose directory has files, from the workstation."""
    OrcaCluster(hosts[:1])
    workstation = hosts[0].workstation
    workstation.use_cluster(hosts[:1])
    name = _new_inputs(workstation)

    results = {}
    for kind in ("small", "large"):
        service = f'{{image: "{WEB_IMAGE}", {_IDLE}, volumes: ["./{kind}:/data"]}}'
        workstation.path(f"{name}/compose.yaml").write_text(f"services: {{web: {service}}}\n")
        results[f"first files: {kind}"] = _seconds(workstation, name, f"orca deploy --project={name}-{kind}")
    return results


def binds_on_docker(hosts: Sequence[Host], _users: Users) -> Results:
    """Time `docker run` and `docker cp` over SSH, since Docker sends no files for a bind."""
    host, workstation = hosts[0], hosts[0].workstation
    workstation.write_names()
    name = _new_inputs(workstation)
    docker = f"docker --host=ssh://{host.name}{host.directory}/docker.sock"

    results = {}
    for kind in ("small", "large"):
        start = f"{docker} run --detach --name={name}-{kind} --volume=/data {WEB_IMAGE} sleep 9999"
        copy = f"{docker} cp {kind} {name}-{kind}:/data"
        results[f"first files: {kind}"] = _seconds(workstation, name, f"{start} && {copy}")
    return results


def _new_directory(host: Host) -> str:
    name = f"large{time.time_ns()}"
    host.path(name).mkdir()
    return name


def _new_inputs(host: Host) -> str:
    """Return a directory with `small`, which has 20,000 files, and `large`, which has one of 200 MiB."""
    name = _new_directory(host)
    _write_small_files(host.path(f"{name}/small"), _COPIED_FILES)
    host.path(f"{name}/large").mkdir()
    host.path(f"{name}/large/video").write_bytes(os.urandom(_LARGE_BYTES))
    return name


def _write_small_files(root: Path, count: int) -> None:
    release = time.time_ns()  # never in the build cache
    for number in range(count):
        package = root / f"package{number // 20}"
        if number % 20 == 0:
            package.mkdir(parents=True)
        (package / f"{number}.js").write_text(f"exports.n = {number} // {release}\n")


def _seconds(host: Host, directory: str, command: str) -> float:
    began = time.monotonic()
    host.run("env", f"--chdir={directory}", "sh", "-c", command).good()
    return time.monotonic() - began
