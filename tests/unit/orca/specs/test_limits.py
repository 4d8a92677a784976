"""An input at a limit loads, one beyond it is rejected with the name and the number, and the manual has that number."""

import json
import re

import pytest

from consensus.raft.config import RaftConfig
from consensus.state.handlers.secret_versions import SECRETS_MAX
from node.api import routing
from node.cluster.secrets.api_operations import VALUES_MAX as SECRETS_PER_REQUEST_MAX
from node.services import request_to_command
from orca.commands import dockerignore
from orca.commands.local_files import ARCHIVE_BYTES_MAX
from orca.errors import InvalidSpecError
from orca.model.images import build
from orca.model.secrets.references import SECRET_BYTES_MAX
from orca.model.sources.sent_files import FILES_MAX
from orca.model.sources.variables import STORED_BYTES_MAX
from orca.model.spec.config_bundle import BUNDLE_BYTES_MAX, BUNDLE_ENTRIES_MAX
from orca.model.units import format_bytes
from orca.specs import budget
from orca.specs.project_files import MODULE_BYTES_MAX
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.specs.text_loader import load_text
from tests.unit.docs.pages import ROOT

pytestmark = pytest.mark.medium

LINES = (ROOT / "orca/docs/limits.md").read_text().splitlines()
ROWS = [line for line in LINES if re.match(r"\| [^*|]+\|.*\d", line)]


def compose(top=None, name="web", **keys):
    """Return the files of a project with one service. `orca` stands for `x-orca`."""
    service = {"image": "x"} | {"x-orca" if key == "orca" else key: value for key, value in keys.items()}
    return {"compose.yaml": json.dumps({"services": {name: service}} | (top or {}))}


def routed(**route):
    return compose(orca={"port": 80, "routes": [{"domain": "a.example"} | route]})


def names(count, form="n{}"):
    return [form.format(number) for number in range(count)]


def table(count, value="v"):
    return dict.fromkeys(names(count), value)


def text(length, start=""):
    return start.ljust(length, "a")


def domain(length):
    return ("a" * 49 + ".") * 5 + "a" * (length - 250)


def includes(count):
    files = {f"{number}.yaml": f"include: [{number + 1}.yaml]" for number in range(1, count)}
    return files | {"compose.yaml": "include: [1.yaml]", f"{count}.yaml": compose()["compose.yaml"]}


def extensions(count):
    services = {f"s{number}": {"extends": f"s{number + 1}"} for number in range(count)}
    return {"compose.yaml": json.dumps({"services": services | {f"s{count}": {"image": "x"}}})}


def nested(levels):
    return {"compose.yaml": f"x-a: {'[' * (levels - 1)}{']' * (levels - 1)}\nservices: {{web: {{image: x}}}}"}


def directives(count):
    return {"compose.yaml": "".join(names(count, "%TAG !t{}! x\n")) + "---\n" + compose()["compose.yaml"]}


def with_volume(name="data", **definition):
    return compose({"volumes": {name: definition}}, volumes=[f"{name}:/data"])


def with_secrets(*secret_names):
    return compose({"secrets": {name: {"external": True} for name in secret_names}}, secrets=list(secret_names))


def with_services(count):
    return {"compose.yaml": json.dumps({"services": table(count, {"image": "x"})})}


def scheduled(length, schedule):
    return compose(name=text(length), orca={"schedule": schedule})


def on_addresses(count):
    return compose(ports=[f"10.0.{number // 200}.{number % 200 + 1}:8080:80" for number in range(count)])


# The manual's words, the error's words, the limit, and the files with so many or so long.
LIMITS = [
    ("Nested tables", "nested too deeply", 32, nested),
    ("`include`", "`include` is nested too deeply", 32, includes),
    ("`extends`", "`extends` is nested too deeply", 32, extensions),
    ("Nested defaults", "variables are nested", 8, lambda n: compose(user="${A:-" * n + "a" + "}" * n)),
    ("`%TAG`", "too many %TAG", 1000, directives),
    ("Environment variables", "too many environment variables", 1000, lambda n: compose(environment=table(n))),
    ("labels, mounts", "too many labels", 1000, lambda n: compose(labels=table(n))),
    ("labels, mounts", "too many mounts", 1000, lambda n: compose(tmpfs=names(n, "/{}"))),
    ("ports, routes", "too many ports", 1000, lambda n: compose(expose=list(range(1, n + 1)))),
    ("ports, routes", "port range", 1000, lambda n: compose(expose=[f"1-{n}"])),
    ("ports, routes", "too many routes", 1000, lambda n: compose(orca={"port": 80, "domains": names(n)})),
    ("or aliases", "too many networks", 1000, lambda n: compose({"networks": table(n, {})}, networks=names(n))),
    ("or aliases", "aliases", 1000, lambda n: compose(networks={"default": {"aliases": names(n)}})),
    ("Secrets, configs", "too many secrets", 1000, lambda n: with_secrets(*names(n))),
    ("any other list", "too many values", 1000, lambda n: compose(command=names(n))),
    ("any other list", "too many values", 1000, lambda n: compose(annotations=table(n))),
    ("any other list", "too many addresses", 1000, lambda n: routed(allow=names(n, "2001:db8::{}"))),
    (
        "Placement expressions",
        "too many expressions",
        32,
        lambda n: compose(deploy={"placement": {"constraints": names(n, "node.labels.a != v{}")}}),
    ),
    ("options of a tmpfs", "too many tmpfs options", 32, lambda n: compose(tmpfs="/a:" + ",".join(names(n, "x={}")))),
    ("one host port", "too many addresses", 256, on_addresses),
    ("name of a service", "name is too long", 63, lambda n: compose(name=text(n))),
    ("`hostname`", "hostname is too long", 63, lambda n: compose(hostname=text(n))),
    ("scheduled service", "name is too long", 50, lambda n: scheduled(n, "@daily")),
    ("header or a cookie", "header name is too long", 64, lambda n: routed(headers={text(n): True})),
    ("header or a cookie", "cookie name is too long", 64, lambda n: routed(sticky=text(n))),
    ("name of a volume", "volume name is too long", 128, lambda n: with_volume(text(n))),
    ("a network, an", "name is too long", 128, lambda n: compose({"networks": {text(n): {}}}, networks=[text(n)])),
    ("an alias", "name is too long", 128, lambda n: compose(networks={"default": {"aliases": [text(n)]}})),
    ("a secret or", "secret name is too long", 128, lambda n: with_secrets(text(n))),
    ("A domain", "domain is too long", 253, lambda n: routed(domain=domain(n))),
    ("A domain", "domain is too long", 253, lambda n: compose(dns_search=[domain(n)])),
    ("volume driver", "volume driver is too long", 256, lambda n: with_volume(driver=text(n))),
    ("An image", "image name is too long", 512, lambda n: compose(image=text(n))),
    ("An image", "variable name is too long", 512, lambda n: compose(environment={text(n): "v"})),
    ("An image", "label is too long", 512, lambda n: compose(labels={text(n): "v"})),
    ("path of a route", "path prefix is too long", 1024, lambda n: routed(path=text(n, "/"))),
    ("a redirect", "path of the URL", 1024, lambda n: routed(redirect="https://b.example" + text(n, "/"))),
    ("`forward_auth`", "path of the URL", 1024, lambda n: routed(forward_auth="https://b.example" + text(n, "/"))),
    ("path of a probe", "path is too long", 2048, lambda n: compose(orca={"port": 80, "health": text(n, "/")})),
    ("target of a mount", "mount target is too long", 4096, lambda n: compose(tmpfs=[text(n, "/")])),
    ("target of a mount", "mount source is too long", 4096, lambda n: compose(volumes=[text(n, "/") + ":/a"])),
    ("value of a header", "value of header", 8192, lambda n: routed(headers={"a": text(n)})),
    ("driver options", "driver options are too long", 16384, lambda n: with_volume(driver_opts={"o": text(n - 1)})),
    ("Any other text", "value is too long", 131072, lambda n: compose(environment={"A": text(n)})),
    ("Services", "too many services", 1000, with_services),
]
# Other tests pass these limits, because that takes a node or much data.
SIZES = [
    ("A service file", [SPEC_BYTES_MAX], []),
    ("Another file", [MODULE_BYTES_MAX, budget.READ_BYTES_MAX], []),
    ("are expanded", [], [budget.VALUES_MAX, budget.CHARACTERS_MAX, budget.STEPS_MAX]),
    ("read-only bind", [BUNDLE_BYTES_MAX], [BUNDLE_ENTRIES_MAX]),
    ("starts with your files", [ARCHIVE_BYTES_MAX], [FILES_MAX]),
    ("Patterns in", [], [dockerignore.PATTERNS_MAX, dockerignore.CHARACTERS_MAX]),
    ("Services", [], [request_to_command.SERVICES_MAX]),
    ("Secrets that it sets", [SECRET_BYTES_MAX], [SECRETS_PER_REQUEST_MAX, SECRETS_MAX]),
    ("build secret", [build.SECRET_BYTES_MAX], []),
    ("remembers", [STORED_BYTES_MAX], []),
    ("Its request", [routing.JSON_BYTES_MAX, RaftConfig().payload_bytes_max], []),
    ("An uploaded file", [routing.BLOB_BYTES_MAX, routing.BUILD_BYTES_MAX], []),
]


def problems_of(files):
    def read_file(path):
        name = path.removeprefix("./")
        if name not in files:
            raise FileNotFoundError(path)
        return files[name].encode()

    try:
        load_text(files["compose.yaml"], filename="compose.yaml", project="shop", read_file=read_file, directory="/a")
    except InvalidSpecError as error:
        return [f"{problem.message}; {problem.allowed}" for problem in error.problems]
    return []


def documented(words):
    (row,) = (row for row in ROWS if words in row.split("|")[1])
    return re.findall(r"\d+(?:,\d{3})*(?: [KMG]iB)?", row.split("|")[2])


@pytest.mark.parametrize(("row", "words", "limit", "files_with"), LIMITS, ids=[case[1] for case in LIMITS])
def test_limit_is_exact_and_named_in_its_error_and_in_the_manual(row, words, limit, files_with):
    assert problems_of(files_with(limit)) == []
    problems = problems_of(files_with(limit + 1))
    assert problems
    assert all(words in problem and re.search(rf"\b{limit}\b", problem) for problem in problems), problems
    assert f"{limit:,}" in documented(row)


@pytest.mark.parametrize(("row", "sizes", "counts"), SIZES, ids=[case[0] for case in SIZES])
def test_manual_has_the_size(row, sizes, counts):
    expected = {format_bytes(size).replace(".0 ", " ") for size in sizes} | {f"{count:,}" for count in counts}
    assert set(documented(row)) == expected


def test_every_row_of_the_manual_is_checked():
    checked = [case[0] for case in (*LIMITS, *SIZES)]
    assert [row for row in ROWS if not any(words in row for words in checked)] == []


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (includes(8) | {"8.yaml": "include: [2.yaml]"}, "include cycle: ./2.yaml → ./3.yaml → ./4.yaml → ./5.yaml"),
        ({"compose.yaml": "services: {a: {extends: b}, b: {extends: b}}"}, "extends cycle: b → b;"),
    ],
)
def test_cycle_is_shown_from_its_beginning(files, expected):
    assert problems_of(files)[0].startswith(expected)
