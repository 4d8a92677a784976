"""The pinned dependencies are complete, hashed, and free of addresses."""

import ast
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import packages_distributions
from pathlib import Path
from typing import Any

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from node.api.dashboard.assets import LIBRARIES
from orca.bundle.lock import read_lock
from orca.weights.runtime_packages import REQUIREMENTS
from tests.lowest_versions import lowest
from tests.support.constraints import AI as AI_PINS
from tests.support.constraints import ALL, NODE, parse_pins, without
from tests.support.constraints import BUILD as BUILD_PINS
from tests.support.paths import ROOT
from tests.unit.project import tidy

PROJECT: dict[str, Any] = tomllib.loads((ROOT / "pyproject.toml").read_text())
BUILD: list[str] = PROJECT["build-system"]["requires"]
RUN: list[str] = PROJECT["project"]["dependencies"]
DEV: list[str] = PROJECT["project"]["optional-dependencies"]["dev"]
AI: list[str] = PROJECT["project"]["optional-dependencies"]["ai"]
EXTRAS: list[str] = [
    one for name in ("ai", "dns", "gpu", "otlp") for one in PROJECT["project"]["optional-dependencies"][name]
]
NOT_EVERYWHERE = {"llama_cpp": "llama-cpp-python"}
"""Who owns a module of an extra, where that is not installed."""


def pins_of(path: Path) -> dict[str, tuple[str, int]]:
    return parse_pins((ROOT / path).read_text())


@pytest.mark.parametrize(
    ("path", "requirements"),
    [(ALL, [*BUILD, *RUN, *DEV]), (NODE, RUN), (BUILD_PINS, BUILD)],
    ids=["checks", "node", "build"],
)
def test_every_requirement_is_pinned_to_a_version_that_it_allows(path: Path, requirements: list[str]) -> None:
    pins = pins_of(path)
    for text in requirements:
        requirement = Requirement(text)
        name = canonicalize_name(requirement.name)
        assert name in pins, f"{path} does not pin {name}: run python -m tests --constraints"
        assert requirement.specifier.contains(pins[name][0]), f"{path} pins {name} at {pins[name][0]}, not {text}"


@pytest.mark.parametrize("requirement", [*RUN, *EXTRAS])
def test_runtime_dependency_has_a_lower_bound(requirement):
    assert lowest(requirement)


def test_model_get_installs_the_ai_extra():
    assert list(REQUIREMENTS.values()) == AI


def test_executable_has_every_dependency_and_extra():
    lock = read_lock()
    for platform, extensions in lock.extensions.items():
        bundled = {pin.partition("==")[0] for pin in lock.libraries | extensions | lock.engine}
        wanted = {canonicalize_name(Requirement(text).name) for text in [*RUN, *EXTRAS]}
        assert wanted <= bundled, f"{platform}: run python -m tests --constraints"


def test_model_pins_cover_only_packages_that_a_node_lacks() -> None:
    pins = pins_of(AI_PINS)
    assert {canonicalize_name(Requirement(text).name) for text in AI} - set(pins) == {"llama-cpp-python"}
    assert not set(pins) & set(pins_of(NODE))
    everything = pins_of(ALL)
    assert {name: pin for name, pin in pins.items() if everything.get(name, pin) != pin} == {}
    assert without("a==1 \\\n    --hash=0\n# x\nb==2 \\\n    --hash=1\n", ["a"]) == "b==2 \\\n    --hash=1\n"


@pytest.mark.parametrize("path", [ALL, NODE, BUILD_PINS, AI_PINS], ids=str)
def test_every_pin_has_a_hash(path: Path) -> None:
    pins = pins_of(path)
    assert pins
    assert [name for name, (_, hashes) in pins.items() if hashes == 0] == []


@pytest.mark.parametrize("path", [NODE, BUILD_PINS], ids=str)
def test_node_the_build_and_the_checks_use_the_same_versions(path) -> None:
    everything = pins_of(ALL)
    pins = pins_of(path)
    assert {name: everything.get(name) for name in pins} == pins


def imported(module: tidy.Module) -> Iterator[str]:
    """First words of what `module` imports from outside the repository and the standard library."""
    for node in module.nodes:
        names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else []
        if isinstance(node, ast.ImportFrom) and not node.level and node.module:
            names = [node.module]
        for name in names:
            top = name.partition(".")[0]
            if top not in sys.stdlib_module_names and top not in tidy.PACKAGES:
                yield top


@pytest.mark.medium
def test_every_package_that_is_imported_is_declared(all_modules) -> None:
    """One that only came along with another one would vanish with it."""
    owners = packages_distributions()
    run = {canonicalize_name(Requirement(text).name) for text in [*RUN, *EXTRAS]}
    dev = {
        canonicalize_name(Requirement(text).name)
        for text in [*DEV, *PROJECT["project"]["optional-dependencies"]["bench"]]
    }
    for module in all_modules:
        clients = ("tests/system/chaos/client_program.py", "simulations/bench/system/postgres/writer_program.py")
        if module.path.startswith(
            ("orca/examples/", "tests/support/apps/docs/", "tests/support/apps/office/", *clients)
        ):
            continue  # these run in containers, with their own packages
        if module.path.startswith("tests/system/apps/catalog/") and module.stem == "probe":
            continue  # it runs with the `requirements` in its app.toml
        if module.path == "tests/support/oidc/django_server.py":
            continue  # it runs with the pinned packages that its harness installs
        is_measuring = module.is_test or module.path.startswith(("simulations/subjects/", "simulations/bench/"))
        allowed = run | dev if is_measuring else run
        if module.path == "orca/setuptools_commands.py":
            allowed = {canonicalize_name(Requirement(text).name) for text in BUILD}
        for name in imported(module):
            found = {canonicalize_name(owner) for owner in owners.get(name, [NOT_EVERYWHERE.get(name, name)])}
            assert found & allowed, f"{module.path} imports {name}: declare {sorted(found)} in pyproject.toml"


@pytest.mark.medium
def test_every_dependency_of_a_node_is_imported(all_modules) -> None:
    owners = packages_distributions()
    names = {name for module in all_modules if not module.is_test for name in imported(module)}
    used = {canonicalize_name(owner) for name in names for owner in owners.get(name, [name])}
    needed = [one for one in map(Requirement, RUN) if one.marker is None or one.marker.evaluate()]
    declared = {canonicalize_name(one.name) for one in needed}
    by_others = {"tzdata"}  # zoneinfo looks for it by itself
    by_others.add("pip")  # run as a program
    by_others.add("certifi")  # a release names its file to OpenSSL
    by_others |= {library.distribution for library in LIBRARIES.values()}  # served to browsers
    assert sorted(declared - used - by_others) == [], "declared in pyproject.toml and imported by nobody"


@pytest.mark.parametrize(
    "line", ["--index-url https://somewhere.example/simple", "-e .", "trio", "trio>=0.30", "--hash=sha256:00"]
)
def test_unpinned_line_is_rejected(line: str) -> None:
    with pytest.raises(ValueError, match="line 1"):
        parse_pins(line)
