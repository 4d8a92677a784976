"""Every TOML and Compose example loads with the product's own loaders."""

import tomllib

import pytest
import yaml

from orca.config import decode_config
from orca.specs.alert_file import load_alert_rules
from orca.specs.file_loader import load_path
from orca.specs.text_loader import load_text
from tests.unit.docs.pages import DOCS, PAGES, ROOT, blocks, page_id

SERVICE = '[[service]]\nname = "web"\nimage = "nginx:alpine"\nport = 80\ndomain = "example.com"\n'
"""Completes an example that shows only sub-tables, such as `[service.deploy]`."""


def examples(language):
    return [
        pytest.param(block, id=f"{page_id(page)}-{number}")
        for page in PAGES
        if page not in (DOCS / "architecture.md", DOCS / "contributing.md")  # these may show invented options
        for number, block in enumerate(blocks(page.read_text(), language), start=1)
    ]


def load(text, filename):
    return load_text(text, filename=filename, read_file=lambda path: b"content", directory="/srv/app")


@pytest.mark.parametrize("text", examples("toml"))
def test_toml_example_loads(text):
    document = tomllib.loads(text)
    if text.startswith("# cluster.toml"):
        assert decode_config(text.encode(), filename="cluster.toml") != decode_config(b"", filename="cluster.toml")
    elif "alert" in document:
        assert load_alert_rules(text, "rules.toml")
    else:
        is_fragment = isinstance(document.get("service"), dict)
        assert load(SERVICE + text if is_fragment else text, "service.toml").specs


@pytest.mark.parametrize("text", examples("yaml"))
def test_yaml_example_loads(text):
    if "scrape_configs" not in yaml.safe_load(text):  # a Prometheus configuration only has to be valid YAML
        loaded = load(text, "compose.yaml")
        assert loaded.specs
        assert not loaded.ignored


@pytest.mark.parametrize(
    "directory", sorted(path for path in (ROOT / "orca" / "examples").glob("[a-z]*") if path.is_dir()), ids=page_id
)
def test_bundled_example_loads(directory):
    assert load_path(directory).specs
