"""The hand-written references list exactly the keys that the code accepts, with the right defaults."""

import contextlib
import re
import tomllib

import msgspec
import pytest

from orca.config import NodeConfig, decode_config
from orca.errors import InvalidSpecError
from orca.model.alerts.custom_rules import METRICS
from orca.model.alerts.views import AlertRule
from orca.specs.compose import build, key_support, networks, project, volumes
from orca.specs.text_loader import load_text
from orca.specs.typed_cursor import KEY_ALIASES, Section
from tests.unit.docs import compose_differences
from tests.unit.docs.pages import DOCS, cells, code_spans, key_rows, section

SERVICE_ROWS = key_rows("service-toml.md")
CLUSTER_ROWS = key_rows("cluster-toml.md")
CONTAINER = {"name": '"web"', "image": '"nginx"', "port": "80"}
WASM = {"name": '"web"', "module": '"web.wasm"'}
LISTS = {"mounts", "routes"}
REQUIRED = {
    "files.NAME": {"text": '"x"'},
    "mounts": {"source": '"data"', "target": '"/data"'},
    "placement.prefer": {"match": '"gpu"'},
    "routes": {"domain": '"example.com"'},
    "routes.redirect": {"to": '"https://example.org"'},
    "scale": {"max": "2", "cpu": '"50%"'},
    "schedule": {"cron": '"@daily"'},
    **{name: {"port": "80"} for name in ("port", "ports")},
    **{name: {"http": '"/"'} for name in ("health", "readiness", "liveness", "startup")},
    **{f"{table}.{name}": {"requests": "5"} for table in ("ingress", "routes") for name in ("rate", "total_rate")},
}
"""What a table needs in order to be valid. Values are TOML text."""


def inline(table):
    return "{" + ", ".join(f'"{key}" = {value}' for key, value in table.items()) + "}"


def load(service):
    dependency = CONTAINER | {"name": '"db"'}
    text = f"service = [{inline(service)}, {inline(dependency)}]"
    return load_text(text, filename="service.toml", read_file=lambda path: b"", directory="/srv")


def service_with(path, value):
    """Build a valid service that sets the key `path` to the TOML text `value`, or omits it for None."""
    *parents, key = path.split(".")
    table = {} if value is None else {key: value}
    while parents:
        text = inline(REQUIRED.get(".".join(parents), {}) | table | ({"min": "0"} if key == "idle" else {}))
        name = parents.pop()
        if name == "NAME":
            name = "/file" if parents == ["files"] else "db"
        table = {name: f"[{text}]" if name in LISTS and not parents else text}
    top = path.partition(".")[0]
    service = dict(WASM if top in ("module", "world", "args", "request_timeout", "orca_env") else CONTAINER)
    if top in ("ports", "schedule"):
        del service["port"]
    if top in ("standby", "postgres"):
        service["volumes"] = '["data:/data"]'
    if top == "scale":
        service["domain"] = '"example.com"'
    return service | table


def literal_defaults(rows):
    return [(key, default[1:-1]) for key, (default, _) in rows.items() if re.fullmatch(r"`[^`]+`", default)]


def test_service_toml_lists_exactly_the_accepted_keys(monkeypatch):
    """Offer a table at every key, and record the keys that the loader then declares."""
    opened, original = {}, Section.__init__

    def record(self, item, known, **options):
        original(self, item, known, **options)
        opened[re.sub(r"\[\d+\]", "", item.key).replace("networks.db.", "networks.NAME.")] = self.known

    monkeypatch.setattr(Section, "__init__", record)
    load(CONTAINER)
    accepted, pending = set(), list(opened["service"])
    while pending:
        path = pending.pop()
        accepted.add(path)
        for value in ("{}", "[{}]", "{ NAME = {} }"):
            with contextlib.suppress(InvalidSpecError):
                load(service_with(path, value))
        for table in (path, f"{path}.NAME"):
            pending += [f"{table}.{key}" for key in opened.get(f"service.{table}", ())]
    aliases = {
        path.removesuffix(standard) + alias
        for path in accepted
        for alias, standard in KEY_ALIASES.items()
        if path.rpartition(".")[2] == standard
    }
    assert set(opened[""]) == {"project", "failover", "history", "updates", "service"}
    assert set(SERVICE_ROWS) == accepted | aliases


@pytest.mark.parametrize(("key", "default"), literal_defaults(SERVICE_ROWS))
def test_service_toml_default(key, default):
    explicit, omitted = load(service_with(key, default)), load(service_with(key, None))
    # A route that repeats an inherited rule gets its own, equal, set of rules.
    if key.startswith("routes.") and omitted.specs[0].routes[0].rules is None:
        assert explicit.specs[0].routes[0].rules in (None, omitted.specs[0].ingress.rules)
        explicit, omitted = (
            msgspec.structs.replace(loaded.specs[0].routes[0], rules=None) for loaded in (explicit, omitted)
        )
    assert explicit == omitted


def config_defaults(table, prefix=""):
    for field in msgspec.structs.fields(table):
        key, value = prefix + field.encode_name, getattr(table, field.name)
        if isinstance(value, msgspec.Struct):
            yield from config_defaults(value, "ai.summary." if key == "ai.prose" else f"{key}.")
        else:
            yield key, value


def test_cluster_toml_lists_exactly_the_accepted_keys():
    assert set(CLUSTER_ROWS) == {*dict(config_defaults(NodeConfig())), "ai.prose"}


def test_cluster_toml_defaults():
    documented = {key: tomllib.loads(f"value = {text}")["value"] for key, text in literal_defaults(CLUSTER_ROWS)}
    actual = {key: value for key, value in config_defaults(NodeConfig()) if value is not None}
    assert documented == msgspec.json.decode(msgspec.json.encode(actual))
    text = "\n".join(f"{key} = {default}" for key, default in literal_defaults(CLUSTER_ROWS))
    assert decode_config(text.encode(), filename="cluster.toml") == NodeConfig()


def table_rows(page, heading):
    text = section((DOCS / page).read_text(), heading)
    return [cells(line) for line in text.splitlines() if line.startswith("| ")]


@pytest.mark.parametrize(
    ("heading", "supported", "ignored", "rejected"),
    [
        (
            "Top-level keys",
            {*project.FILE_KEYS, "include", "x-orca"} - {"version"},
            ["version"],
            project.FILE_UNSUPPORTED,
        ),
        (
            "Service keys",
            {*key_support.SERVICE_KEYS, "extends"},
            key_support.SERVICE_IGNORED,
            key_support.SERVICE_UNSUPPORTED,
        ),
        ("Deploy keys", key_support.DEPLOY_KEYS, key_support.DEPLOY_IGNORED, ()),
        ("Build keys", build.BUILD_KEYS, build.BUILD_IGNORED, build.BUILD_UNSUPPORTED),
        ("Network keys", {*networks.DEFINITION_KEYS, "external", "attachable"}, networks.NETWORK_IGNORED, ()),
        ("Volume keys", volumes.VOLUME_KEYS, volumes.VOLUME_IGNORED, ()),
    ],
)
def test_compose_page_lists_every_key_with_its_handling(heading, supported, ignored, rejected):
    listed = {key: row[1] for row in table_rows("compose.md", heading) for key in code_spans(row[0])}
    handled = (("Supported", supported), ("Ignored", ignored), ("Rejected", rejected))
    assert listed == {key: word for word, keys in handled for key in keys}


def test_compose_page_has_the_short_list_of_differences():
    text = compose_differences.PAGE.read_text()
    assert text == compose_differences.render(text), f"run {compose_differences.REGENERATE}"
    assert len(compose_differences.DIFFERENCES) <= 12


def test_alerts_page_lists_every_rule():
    listed = {name for row in table_rows("alerts-reference.md", "Built-in rules") for name in code_spans(row[0])}
    assert listed == {rule.value for rule in AlertRule}


def test_alerts_page_lists_every_metric():
    rows = [
        row for row in table_rows("alerts-reference.md", "Custom rules") if row[0] in ("Replica", "Service", "Node")
    ]
    assert {name for row in rows for name in code_spans(row[1])} == set(METRICS)
