"""Inputs that expand or repeat are rejected at a file and line, and large real projects are not."""

import json
import os

import pytest

from orca.cli.services import service_files
from orca.cli.services.secret_import import read_secrets
from orca.errors import InvalidRequestError, InvalidSpecError, OrcaError
from orca.specs import budget
from orca.specs.file_loader import load_path

WEB = "services:\n  web:\n    image: x\n"
TOML = '[[service]]\nname = "web"\nimage = "x"\n'
DOUBLING = "A0=0123456789\n" + "".join(f"A{n + 1}=${{A{n}}}${{A{n}}}\n" for n in range(60))
LARGE = "A=" + "x" * 100_000


def services(count, body):
    return "services:\n" + "".join(f"  s{n}: {body}\n" for n in range(count))


def aliases(first, levels, each):
    return f"x-0: &a0 {first}\n" + "".join(f"x-{n + 1}: &a{n + 1} {each(f'*a{n}')}\n" for n in range(levels)) + WEB


def listed(text, count):
    return f"[{', '.join([text] * count)}]"


def write(directory, files):
    for name, text in ({"compose.yaml": files} if isinstance(files, str) else files).items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


@pytest.fixture
def small_budget(monkeypatch):
    """A tenth of the counts, which keeps the tests short."""
    monkeypatch.setattr(budget, "VALUES_MAX", budget.VALUES_MAX // 10)
    monkeypatch.setattr(budget, "STEPS_MAX", budget.STEPS_MAX // 10)


EXCESSIVE = {
    "alias of a long string": (lambda: aliases("$$" + "x" * 25_000, 5, lambda one: listed(one, 10)), "characters"),
    "alias of a long key": (lambda: aliases(f"{{{'k' * 1000}: 1}}", 1, lambda one: listed(one, 9000)), "more than"),
    "alias of a list": (lambda: aliases("[x]", 30, lambda one: listed(one, 2)), "values"),
    "nested aliases": (lambda: aliases("[x]", 30, lambda one: "[" * 30 + one + "]" * 30), "nested too deeply"),
    "nested merge keys": (lambda: aliases("{a: 1}", 40, lambda one: f"{{a: {{<<: {one}}}}}"), "nested too deeply"),
    "repeated merge keys": (lambda: aliases("{a: 1}", 30, lambda one: f"{{<<: {listed(one, 2)}}}"), "values"),
    "directives": (lambda: "".join(f"%TAG !t{n}! x\n" for n in range(2000)) + "---\n" + WEB, "directives"),
    "documents": (lambda: WEB + "".join(f"---\nx-{n}: 1\n" for n in range(3000)), "steps"),
    "include fan-out": (
        lambda: (
            {f"{n}.yaml": f"include: [{n + 1}.yaml, {n + 1}.yaml]" for n in range(28)}
            | {"28.yaml": WEB, "compose.yaml": "include: [0.yaml]"}
        ),
        "steps",
    ),
    "include of comments": (
        lambda: {"compose.yaml": f"include: {listed('a.yaml', 100)}", "a.yaml": "#" * 500_000},
        "characters",
    ),
    "override files": (
        lambda: {".env": "COMPOSE_FILE=" + ":".join(["a.yaml"] * 100), "a.yaml": WEB + "#" * 500_000},
        "characters",
    ),
    "extends of a long string": (
        lambda: services(200, "{extends: base}") + f"  base: {{image: x, environment: [{LARGE}]}}",
        "characters",
    ),
    "extends that appends": (
        lambda: services(900, "{extends: base}") + f"  base: {{image: x, x-a: {listed('1', 500)}}}",
        "more than",
    ),
    "doubling .env": (lambda: {"compose.yaml": WEB, ".env": DOUBLING}, "more than"),
    "doubling env_file": (lambda: {"compose.yaml": WEB + "    env_file: a.env", "a.env": DOUBLING}, "more than"),
    "doubling label_file": (lambda: {"compose.yaml": WEB + "    label_file: a.env", "a.env": DOUBLING}, "more than"),
    "doubling .env of an include": (
        lambda: {"compose.yaml": "include: [a/a.yaml]", "a/a.yaml": WEB, "a/.env": DOUBLING},
        "more than",
    ),
    "shared env_file": (lambda: {"compose.yaml": services(200, "{image: x, env_file: a}"), "a": LARGE}, "more than"),
    "shared raw env_file": (
        lambda: {"compose.yaml": services(200, "{image: x, env_file: {path: a, format: raw}}"), "a": LARGE},
        "more than",
    ),
    "large env_file": (lambda: {"compose.yaml": WEB + "    env_file: a", "a": "#" * 2**21}, "too large"),
    "large include": (lambda: {"compose.yaml": "include: [a]", "a": "#" * 2**21}, "too large"),
    "repeated variable": (lambda: {"compose.yaml": WEB + "x-a: " + "$A" * 1000, ".env": LARGE}, "characters"),
    "inherited variable": (
        lambda: {"compose.yaml": services(200, "{image: x, environment: [A]}"), ".env": LARGE},
        "characters",
    ),
    "nested variables": (lambda: WEB + "x-a: " + "${A:-" * 2000 + "}" * 2000, "nested too deeply"),
    "port ranges": (lambda: services(1000, "{image: x, expose: [1-1000]}"), "more than"),
    "TOML port ranges": (lambda: {"service.toml": TOML + "ports = " + json.dumps(["1-1000"] * 5000)}, "more than"),
    "volume options": (
        lambda: services(200, "{image: x, volumes: [v:/v]}") + f"volumes: {{v: {{driver_opts: {{o: {LARGE}}}}}}}",
        "more than",
    ),
    "volumes_from": (
        lambda: (
            services(500, "{image: x, volumes_from: [a]}")
            + f"  a: {{image: x, volumes: {json.dumps([f'/a:/{n}' for n in range(500)])}}}"
        ),
        "more than",
    ),
    "seccomp profile": (
        lambda: {"compose.yaml": services(200, "{image: x, security_opt: [seccomp=a]}"), "a": json.dumps({"a": LARGE})},
        "characters",
    ),
    "unknown keys": (lambda: WEB + "".join(f"    wrong{n}: 1\n" for n in range(5000)), "steps"),
    "TOML arrays": (lambda: {"service.toml": "a = " + "[" * 5000 + "]" * 5000}, "nested deeper"),
    "TOML tables": (lambda: {"service.toml": "a = " + "{a = " * 5000 + "1" + "}" * 5000}, "nested deeper"),
    "TOML values": (lambda: {"service.toml": "a = " + listed("1", 100_000)}, "more than"),
    "TOML number": (lambda: {"service.toml": TOML + "replicas = 0x" + "f" * 10_000}, "is not"),
    "tree of files": (lambda: {f"services/p{n}/service.toml": TOML + "#" * 100_000 for n in range(30)}, "steps"),
}


@pytest.mark.parametrize("case", EXCESSIVE)
def test_excessive_input_is_rejected_with_file_and_line(tmp_path, small_budget, case):
    files, reason = EXCESSIVE[case]
    with pytest.raises(InvalidSpecError) as caught:
        load_path(write(tmp_path, files()), is_foreign=True)
    found = next(one for one in caught.value.problems if reason in one.message)
    assert 1 <= found.line <= len((tmp_path / found.file).read_text().splitlines())


def test_referenced_files_share_one_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(budget, "READ_BYTES_MAX", 2**20)
    files = "".join(f'"/f{n}" = "{"./" * n}a"\n' for n in range(20))
    with pytest.raises(InvalidSpecError, match=r"service\.toml:15: .* more than 1 MiB"):
        load_path(write(tmp_path, {"service.toml": f"{TOML}[service.files]\n{files}", "a": LARGE}))


def test_shipped_config_has_a_limit_in_which_a_path_counts_once(tmp_path, monkeypatch):
    monkeypatch.setattr(budget, "READ_BYTES_MAX", 2**20)
    write(tmp_path, {f"{n}.conf": LARGE for n in range(20)})
    write(tmp_path, services(20, "{image: x, volumes: [./0.conf:/a:ro]}"))
    assert len(service_files.load_files([str(tmp_path)], service_files.FileOptions()).blobs) == 1
    write(tmp_path, WEB + "    volumes: " + json.dumps([f"./{n}.conf:/{n}:ro" for n in range(20)]))
    with pytest.raises(InvalidRequestError, match=r"compose\.yaml:4: cannot ship \./10\.conf"):
        service_files.load_files([str(tmp_path)], service_files.FileOptions())


def test_load_that_hit_a_limit_is_not_repeated(tmp_path, monkeypatch):
    calls = []
    monkeypatch.setattr(service_files, "load_path", lambda *args, **more: calls.append(1) or load_path(*args, **more))
    write(tmp_path, EXCESSIVE["alias of a list"][0]())
    with pytest.raises(InvalidSpecError):
        service_files.load_files([str(tmp_path)], service_files.FileOptions())
    assert len(calls) == 1


def test_secrets_import_stops_at_the_line_that_doubles_too_often(tmp_path):
    with pytest.raises(InvalidRequestError, match=r"a\.env:20: the input is too large"):
        read_secrets(str(write(tmp_path, {"a.env": DOUBLING}) / "a.env"))


@pytest.mark.parametrize(
    "text",
    [
        "include: [PATH]",
        WEB + "    extends: {file: PATH, service: web}",
        WEB + "    env_file: PATH",
        WEB + "    label_file: PATH",
        WEB + "    secrets: [a]\nsecrets: {a: {file: PATH}}",
        WEB + "    configs: [a]\nconfigs: {a: {file: PATH}}",
        WEB + "    security_opt: [seccomp=PATH]",
        "include: [{path: a.yaml, env_file: PATH}]",
        "services: {web: {build: {context: ., secrets: [a]}}}\nsecrets: {a: {file: PATH}}",
        "services: {web: {build: {context: ., ssh: [a=PATH]}}}",
    ],
)
@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("pipe", "not a regular file"),
        ("huge", "too large"),
        ("../marker", "outside the pushed files"),
        ("link", "outside the pushed files"),
        ("up/marker", "outside the pushed files"),
    ],
)
def test_pushed_file_refers_only_to_regular_files_of_its_checkout(tmp_path, text, path, reason):
    tree = write(tmp_path / "tree", {"compose.yaml": text.replace("PATH", path), "a.yaml": WEB})
    (tmp_path / "marker").write_text("MARKER=1")
    (tree / "link").symlink_to(tmp_path / "marker")
    (tree / "up").symlink_to(tmp_path)
    os.mkfifo(tree / "pipe")
    (tree / "huge").touch()
    os.truncate(tree / "huge", 2**32)
    with pytest.raises(InvalidSpecError, match=reason):
        load_path(tree, is_foreign=True)


@pytest.mark.parametrize("name", ["compose.yaml", "service.toml", "a.env"])
def test_pipe_that_is_named_directly_is_rejected_without_waiting(tmp_path, name):
    os.mkfifo(tmp_path / name)
    with pytest.raises(OrcaError, match="not a regular file"):
        (read_secrets if name == "a.env" else load_path)(tmp_path / name)


def test_long_chain_of_merge_keys_is_not_nesting(tmp_path):
    assert load_path(write(tmp_path, aliases("{a: 1}", 100, lambda one: f"{{<<: [{one}]}}"))).specs


def test_large_project_needs_a_fifth_of_the_budget(tmp_path, monkeypatch):
    for name in ("VALUES_MAX", "CHARACTERS_MAX", "STEPS_MAX"):
        monkeypatch.setattr(budget, name, getattr(budget, name) // 5)
    variables = "".join(f"    VARIABLE_{n}: ${{VARIABLE_{n}:-value}}\n" for n in range(60))
    common = f"x-common: &common\n  image: x\n  env_file: .env\n  volumes: [/a:/a, /b:/b]\n  environment:\n{variables}"
    files = {"compose.yaml": common + services(100, "{<<: *common}"), ".env": "".join(f"V{n}=1\n" for n in range(30))}
    assert len(load_path(write(tmp_path, files)).specs) == 100
