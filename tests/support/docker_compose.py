"""The real Docker Compose, which is the reference for what a Compose project means."""

import functools
import json
import os
import subprocess
from pathlib import Path


@functools.cache
def why_no_compose():
    try:
        subprocess.run(["docker", "compose", "version"], capture_output=True, check=True, timeout=30)
    except (OSError, subprocess.SubprocessError):
        return "docker compose is not installed"
    return ""


def compose(directory, *words, environment=None, host=""):
    """Run `docker compose WORDS` in `directory`, with no variables but `environment`."""
    base = {name: os.environ[name] for name in ("PATH", "HOME", "DOCKER_HOST") if name in os.environ}
    command = ["docker", *(("-H", host) if host else ()), "compose", *words]
    env = base | (environment or {})
    return subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True, timeout=300, check=False)


def compose_config(directory, *words, environment=None):
    """The project as Compose resolves it, with every `$` doubled; None if Compose rejects it."""
    done = compose(directory, *words, "config", "--format", "json", environment=environment)
    return json.loads(done.stdout) if done.returncode == 0 else None


def write_files(directory: Path, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(text.encode())
    return directory
