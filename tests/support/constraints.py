"""The pinned, hashed dependencies in `.ci/`, and how they are regenerated.

`constraints-node.txt` has what a node needs, with the `dns` extra, and `constraints-build.txt` what builds Orca.
`constraints.txt` has both and what the checks need. `constraints-ai.txt` adds the tools that fetch and convert models.
All agree on versions. `orca/bundle/lock.toml` has the same versions.
They name no index, so any mirror or directory of wheels works. The resolver is uv.
"""

import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Collection
from pathlib import Path

from packaging.markers import Marker

from tests.support import bundle_lock

ALL = Path(".ci/constraints.txt")
NODE = Path(".ci/constraints-node.txt")
BUILD = Path(".ci/constraints-build.txt")
AI = Path(".ci/constraints-ai.txt")
PYTHON = "3.15"
_HEADER = """\
# {what}, pinned and hashed.
# Made from pyproject.toml by: python -m tests --constraints
"""
_OPTIONS = ("--quiet", "--universal", "--generate-hashes", "--no-header", "--no-annotate")


def parse_pins(text: str, python: str = PYTHON) -> dict[str, tuple[str, int]]:
    """Version and number of hashes of every package that `text` pins for `python` on this system, by normalised name.

    Raises ValueError for a line that is no pin, no hash and no comment: an index option
    for example, which must never get in.
    """
    pins: dict[str, tuple[str, int]] = {}
    name = ""
    applies = True
    environment = {"python_version": ".".join(python.split(".")[:2]), "python_full_version": python}
    for number, raw in enumerate(text.splitlines(), start=1):
        line = raw.strip().removesuffix("\\").strip()
        if not line or line.startswith("#"):
            continue
        if line.startswith("--hash=sha256:") and name:
            if applies:
                version, hashes = pins[name]
                pins[name] = (version, hashes + 1)
            continue
        pin, _, marker = line.partition(" ; ")
        name, separator, version = pin.partition("==")
        if not separator or name.startswith("-"):
            raise ValueError(f"line {number}: {line!r} is neither name==version nor a sha256 hash")
        applies = not marker or Marker(marker).evaluate(environment)
        if applies:
            pins[name] = (version, 0)
    return pins


def without(text: str, names: Collection[str]) -> str:
    """The pins in `text` but for those of `names`, with their hashes."""
    kept: list[str] = []
    is_kept = False
    for line in text.splitlines(keepends=True):
        if not line.startswith((" ", "#")):
            is_kept = line.partition("==")[0].strip() not in names
        if is_kept and not line.startswith("#"):
            kept.append(line)
    return "".join(kept)


def regenerate(root: Path, *, upgrade: bool) -> None:
    """Write the files again; with `upgrade` every package moves to its newest version.

    Raises subprocess.CalledProcessError when the resolver fails; the files are then as they were.
    """
    settings = tomllib.loads((root / "pyproject.toml").read_text())
    build = settings["build-system"]["requires"]
    extras = settings["project"]["optional-dependencies"]
    node = [*settings["project"]["dependencies"], *extras["dns"]]
    engine = [one for one in extras["ai"] if one.startswith("llama-cpp-python")]
    model_tools = [one for one in extras["ai"] if one not in engine]
    wanted = {
        ALL: ("What Orca and its checks need", [*node, *build, *extras["dev"]]),
        NODE: ("What an Orca node needs", node),
        BUILD: ("What builds Orca and its manual", build),
        AI: ("What downloads and converts a language model, for pip install --no-deps", model_tools),
    }

    resolved: dict[Path, str] = {}
    for target, (_, requirements) in wanted.items():
        previous = "" if upgrade else (root / target).read_text()
        resolved[target] = _resolve(requirements, previous, resolved.get(ALL, ""))
    resolved[AI] = without(resolved[AI], parse_pins(resolved[NODE]))

    bundled = [*node, *model_tools, *extras["gpu"], *extras["otlp"]]
    bundle_lock.write_lock(
        _resolve(bundled, "", resolved[ALL] + resolved[AI]),
        _resolve(engine, "" if upgrade else bundle_lock.previous_pins("engine"), ""),
        _resolve(bundle_lock.COMPILER, "" if upgrade else bundle_lock.previous_pins("compiler"), ""),
        upgrade=upgrade,
    )
    for target, (what, _) in wanted.items():
        (root / target).write_text(_HEADER.format(what=what) + resolved[target])
        print(f"Wrote {target}: {len(parse_pins(resolved[target]))} packages.", flush=True)


def _resolve(requirements: Collection[str], previous: str, constraints: str) -> str:
    """Return pins for `requirements` that agree with `constraints`, and with `previous` where they can."""
    with tempfile.TemporaryDirectory(prefix="orca-constraints-") as scratch:
        Path(scratch, "wanted.in").write_text("\n".join(requirements))
        Path(scratch, "constraints.txt").write_text(constraints)
        Path(scratch, "pins.txt").write_text(previous)
        command = [sys.executable, "-m", "uv", "pip", "compile", *_OPTIONS, f"--python-version={PYTHON}"]
        command += ["--constraint=constraints.txt", "--output-file=pins.txt", "wanted.in"]
        subprocess.run(command, cwd=scratch, check=True)
        return Path(scratch, "pins.txt").read_text()
