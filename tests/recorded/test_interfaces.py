"""The API names and Python exports of the last release still exist."""

import importlib
import json
from functools import reduce
from pathlib import Path

import pytest

from node.api.openapi import make_document
from orca import client
from tests.recorded import interfaces
from tests.support.node.api.endpoints import ROUTES

HERE = Path(__file__).parent
RELEASES = ("0.7.0",)
APIS = {release: json.loads((HERE / "api" / f"{release}.json").read_text()) for release in RELEASES}
EXPORTS = {release: json.loads((HERE / "exports" / f"{release}.json").read_text()) for release in RELEASES}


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
            present = [one for one in interfaces.arguments(found) if one in arguments]
            assert present == arguments, name


def test_next_release_records_exactly_the_documented_names():
    documented = interfaces.documented_exports()
    assert sorted(documented["orca.client"]) == sorted(client.__all__)

    recorded = interfaces.exports()
    assert recorded.keys() == documented.keys()
    assert "NodeClient.deploy" in recorded["orca.client"]
    assert "NodeClient.status" in recorded["orca.client"], "an inherited method is public too"
