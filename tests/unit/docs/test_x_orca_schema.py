"""`x-orca`, its JSON Schema and service files agree on every key."""

import json
import tomllib

import jsonschema
import pytest
import yaml
from msgspec.structs import replace

from orca.errors import InvalidSpecError
from orca.specs.compose.x_orca import BLOCK_KEYS, COMPOSE_WORDS
from orca.specs.service_file import SERVICE_KEYS
from orca.specs.text_loader import load_text
from tests.support.service_files import with_defaults_of_service_files
from tests.unit.docs.pages import DOCS, PAGES, ROOT, blocks, code_spans, section
from tests.unit.docs.test_references import inline, load, service_with
from tests.unit.docs.x_orca_schema import FILE, REGENERATE, ROWS, schema

VALIDATOR = jsonschema.Draft7Validator(json.loads(FILE.read_text()))
VALUES = ("true", "false", "80", "1.5", '"db"', '"/a"', '"2m"', '"50%"', '"5/s"', '"http://a"', '["db"]', "[80]", "{}")


def test_schema_is_valid_and_current():
    jsonschema.Draft7Validator.check_schema(VALIDATOR.schema)
    assert VALIDATOR.schema == schema(), f"run `{REGENERATE}`"


def test_every_key_of_a_service_file_is_in_the_block_or_has_a_compose_word():
    assert set(SERVICE_KEYS) - set(COMPOSE_WORDS) == set(BLOCK_KEYS)
    assert set(VALIDATOR.schema["definitions"]["x-orca"]["properties"]) == set(BLOCK_KEYS)
    documented = code_spans(section((DOCS / "compose.md").read_text(), "The x-orca block").rpartition("```")[2])
    assert set(BLOCK_KEYS) <= {one.partition(".")[0] for one in documented}


@pytest.mark.parametrize("path", ROWS)
def test_value_of_a_service_file_means_the_same_in_the_block_and_passes_the_schema(path):
    for value in ("80",) if path == "port" else VALUES:
        service = service_with(path, value)
        try:
            expected = load(service).specs[0]
        except InvalidSpecError:
            continue
        block = tomllib.loads(f"block = {inline(service)}")["block"]
        del block["name"]
        web = {"image": block.pop("image", "scratch"), "volumes": block.pop("volumes", []), "restart": "always"}
        document = {"services": {"web": web | {"x-orca": block}, "db": {"image": "nginx"}}, "volumes": {"data": {}}}
        VALIDATOR.validate(document)
        found = load_text(
            yaml.safe_dump(document, sort_keys=False), filename="compose.yaml", read_file=lambda _: b""
        ).specs[0]
        # The default check is a TCP probe in one format, and the image's in the other.
        if not block.keys() & {"health", "readiness"}:
            found = replace(found, readiness=expected.readiness)
        if "healthcheck" not in block:
            found = replace(found, healthcheck=None)
        assert with_defaults_of_service_files(found) == expected, value


def test_examples_pass_the_schema():
    texts = [block for page in PAGES for block in blocks(page.read_text(), "yaml")]
    for text in (*texts, *(file.read_text() for file in ROOT.glob("orca/examples/*/compose.yaml"))):
        VALIDATOR.validate(yaml.safe_load(text))


@pytest.mark.parametrize(
    "block",
    [
        *("domian: a", "replicas: 2", "priority: high", "singleton: maybe", "ingress: {tls: acne}"),
        *("deploy: {strategy: slow}", "routes: [{rate: {request: 1}}]", "drain_timeout: soon", "[domain]"),
    ],
)
def test_schema_rejects_a_mistake(block):
    assert not VALIDATOR.is_valid({"services": {"web": {"x-orca": yaml.safe_load(block)}}})
