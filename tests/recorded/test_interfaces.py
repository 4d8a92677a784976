"""The API names and Python exports of every release still exist."""

import importlib
import importlib.util
import inspect
import json
import subprocess
import sys
from functools import reduce
from pathlib import Path

import pytest

from node.api.openapi import make_document
from orca import client, compat
from tests.recorded import interfaces
from tests.support.node.api.endpoints import ROUTES

HERE = Path(__file__).parent
RELEASES = ("0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0")
APIS = {release: json.loads((HERE / "api" / f"{release}.json").read_text()) for release in RELEASES}
EXPORTS = {release: json.loads((HERE / "exports" / f"{release}.json").read_text()) for release in RELEASES}
MODULES = {name for path in (HERE / "exports").glob("*-modules.txt") for name in path.read_text().split()}


@pytest.mark.parametrize("release", RELEASES)
def test_every_released_operation_keeps_its_id_parameters_and_statuses(release):
    paths = make_document(ROUTES)["paths"]
    for key, released in APIS[release]["operations"].items():
        method, path = key.split()
        operation = paths[path][method.lower()]
        assert operation["operationId"] == released["id"]
        assert {one["name"] for one in operation.get("parameters", ())} >= set(released["parameters"]), key
        assert set(operation["responses"]) >= set(released["statuses"]), key


@pytest.mark.parametrize("release", RELEASES)
def test_every_released_schema_keeps_its_name_and_fields(release):
    schemas = make_document(ROUTES)["components"]["schemas"]
    for name, fields in APIS[release]["schemas"].items():
        assert set(schemas[name].get("properties") or schemas[name].get("enum") or ()) >= set(fields), name


@pytest.mark.parametrize(("release", "package"), [(release, name) for release in RELEASES for name in EXPORTS[release]])
def test_released_package_exports_the_same_names_and_arguments(release, package):
    module = importlib.import_module(package)
    for name, arguments in EXPORTS[release][package].items():
        found = reduce(getattr, name.split("."), module)
        if arguments:
            present = [one for one in inspect.signature(found).parameters if one in arguments]
            assert present == arguments, name


def test_next_release_records_exactly_the_documented_names():
    documented = interfaces.documented_exports()
    assert sorted(documented["orca.client"]) == sorted(client.__all__)

    recorded = interfaces.exports()
    assert recorded.keys() == documented.keys()
    assert "NodeClient.deploy" in recorded["orca.client"]
    assert "NodeClient.status" in recorded["orca.client"], "an inherited method is public too"


@pytest.mark.parametrize("package", ["consensus.feed", "consensus.state.commands", "node.acme", "node.secrets"])
def test_star_import_gives_the_released_names(package):
    starred = {}
    exec(f"from {package} import *", starred)
    assert set(starred) >= {name for name in EXPORTS["0.1.0"][package] if "." not in name}


def test_old_path_gives_the_same_objects_as_the_new_one():
    from node.api.failure import known_error
    from node.certificates import Certificates
    from node.names import naming
    from node.secrets.vault import Vault

    assert Certificates is sys.modules["node.ingress.certificates"].Certificates
    assert Vault.__module__ == "node.cluster.secrets.encryption_interface"
    assert naming.ZONE == "orca.internal"
    assert known_error.__module__ == "node.api.error_responses"


def test_every_path_in_the_table_was_released_and_leads_to_a_module():
    moved = [name for name in MODULES if compat.current_path(name) != name]
    assert len(moved) > 300
    listed = {f"{package}.{name}" for package, names in compat._load()["modules"].items() for name in names}
    assert listed <= MODULES
    assert not [name for name in listed if importlib.util.find_spec(compat.current_path(name)) is None]


@pytest.mark.parametrize("name", ["node.no_such", "node.names.no_such", "node.names.dns_codec.x", "orca.cli.no_such"])
def test_unknown_module_is_not_found(name):
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module(name)


@pytest.mark.parametrize("name", ["node.llama.child", "node.notices.child", "orca.cli.pushed"])
def test_daemon_of_the_release_can_still_start_its_child_processes(name):
    def run(module):
        done = subprocess.run([sys.executable, "-m", module], input=b"", capture_output=True, check=False)
        return done.returncode, done.stdout, done.stderr.splitlines()[-1:]

    old = run(name)
    assert b"No module named" not in b"".join(old[2])
    assert old == run(compat.current_path(name))
