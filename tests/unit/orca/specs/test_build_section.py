"""The `build` section, in TOML and Compose."""

import pytest

from orca.commands.build_requests import in_build_order
from orca.errors import InvalidRequestError, InvalidSpecError
from orca.model.images.build import BuildOptions
from orca.model.spec.service import Ulimit
from orca.specs.text_loader import load_text

FILES = {"key.txt": b"from a file", "id": b"private", "large": bytes(600_000)}
TOP = "secrets: {key: {file: key.txt}, token: {environment: TOKEN}, stored: {external: true}}\n"


def load(text, filename="compose.yaml"):
    settings = {"project": "shop", "directory": "/srv", "environment": {"TOKEN": "from a variable"}}
    return load_text(text, filename=filename, read_file=FILES.__getitem__, **settings)


def compose(build, more=""):
    return load(f"services:\n  web:\n    build: {build}\n{more}{TOP}")


@pytest.mark.parametrize(
    ("platform", "architecture", "built_for"),
    [
        ("linux/amd64", "amd64", "linux/amd64"),
        ("linux/x86_64", "amd64", "linux/x86_64"),
        ("Linux/ARM64/v8", "arm64", "linux/arm64/v8"),
        ("aarch64", "arm64", "linux/aarch64"),
        ("linux", None, None),
        ("${UNSET:-}", None, None),
    ],
)
def test_platform_of_a_service_selects_its_nodes_and_its_build(platform, architecture, built_for):
    loaded = compose(".", f"    platform: {platform}\n    x-orca: {{placement: {{spread: zone}}}}\n")

    assert loaded.specs[0].placement.architecture == architecture
    assert loaded.builds[0].options.platform == built_for


@pytest.mark.parametrize("platform", ["windows/amd64", "linux/amd46"])
def test_platform_that_no_node_has_is_ignored_with_a_warning(platform):
    loaded = compose(".", f"    platform: {platform}\n")

    assert loaded.specs[0].placement.architecture is None
    assert "nodes run linux/" in str(loaded.ignored)


def test_toml_and_compose_give_the_same_build():
    from_compose = compose(
        "{context: app, dockerfile: ../D, args: [A=1], target: t, labels: [a=b], tags: [x], pull: true, no_cache: true,"
        " no_cache_filter: deps, network: host, privileged: true, shm_size: 1m, ulimits: {nofile: 9}, ssh: [git=id],"
        " extra_hosts: ['db=192.0.2.1'], platforms: [linux/arm64], cache_from: ['type=registry,ref=r.test/c'],"
        " secrets: [token, {source: key, target: other}], additional_contexts: [lib=../lib, 'i=docker-image://i:1']}"
    )
    from_toml = load(
        """
        [[service]]
        name = "web"
        [service.build]
        context = "app"
        dockerfile = "../D"
        args = { A = "1" }
        target = "t"
        labels = { a = "b" }
        tags = ["x"]
        pull = true
        no_cache = true
        no_cache_filter = ["deps"]
        network = "host"
        entitlements = ["security.insecure"]
        shm_size = "1Mi"
        ulimits = { nofile = 9 }
        ssh = { git = "id" }
        extra_hosts = { db = "192.0.2.1" }
        platform = "linux/arm64"
        cache_from = ["r.test/c"]
        secrets = { token = { environment = "TOKEN" }, other = { file = "key.txt" } }
        additional_contexts = { lib = "../lib", i = "docker-image://i:1" }
        """,
        "service.toml",
    )
    (build,) = from_compose.builds
    assert from_toml.builds == (build,)
    assert (build.context, build.directories) == ("/srv/app", ("/lib",))
    assert build.options == BuildOptions(
        named_contexts={"i": "docker-image://i:1"},
        local_contexts=("lib",),
        secrets={"token": b"from a variable", "other": b"from a file"},
        ssh_keys={"git": b"private"},
        network="host",
        entitlements=("security.insecure",),
        extra_hosts=("db:192.0.2.1",),
        ulimits=(Ulimit(name="nofile", soft=9, hard=9),),
        no_cache_stages=("deps",),
        labels={"a": "b"},
        tags=("x",),
        no_cache=True,
        pull=True,
        platform="linux/arm64",
        cache_from=("r.test/c",),
        shm_bytes=2**20,
    )
    assert (from_compose.secrets, from_compose.blobs, from_compose.ignored) == ({}, {}, ())
    assert "from a" not in repr(from_compose.builds)


@pytest.mark.parametrize("url", ["https://git.test/app.git#main:web", "git@git.test:app.git"])
def test_url_is_a_remote_context(url):
    assert compose(f"'{url}'").builds[0].options.url == url


def test_empty_values_mean_the_defaults():
    assert compose("{context: '', dockerfile: '', target: '', network: ''}").builds == compose(".").builds


def test_service_context_is_built_first_and_a_cycle_is_an_error():
    build = "{additional_contexts: {base: 'service:my_base'}}"
    builds = in_build_order(compose(build, "  my_base: {build: base}\n").builds)
    assert builds[1].options.named_contexts == {"base": f"docker-image://{builds[0].image}"}
    cycle = compose(build, "  my_base: {build: {additional_contexts: {web: 'service:web'}}}\n")
    with pytest.raises(InvalidRequestError, match="use each other's images"):
        in_build_order(cycle.builds)


@pytest.mark.parametrize(
    "setting",
    ["cache_to: [x]", "cache_from: ['type=local,src=/x']", "sbom: true", "platforms: [linux/amd64, linux/arm64]"],
)
def test_harmless_setting_without_effect_gets_a_warning(setting):
    loaded = compose(f"{{{setting}}}")
    assert [one.line for one in loaded.ignored] == [3]
    assert loaded.builds == compose(".").builds


@pytest.mark.parametrize(
    "setting",
    [
        "ssh: [default]",
        "ssh: [key=large]",
        "network: backend",
        "secrets: [undeclared]",
        "secrets: [stored]",
        "secrets: [{source: key, target: 'a,src=b'}]",
        "additional_contexts: {a: 'oci-layout:///x'}",
        "additional_contexts: {a: 'service:missing'}",
        "context: 'https://user:hunter2@git.test/app.git'",
        "dockerfile: D, dockerfile_inline: FROM scratch",
    ],
)
def test_unsupported_build_setting_is_rejected_with_a_line_and_an_alternative(setting):
    with pytest.raises(InvalidSpecError) as caught:
        compose(f"{{{setting}}}")
    (problem,) = caught.value.problems
    assert problem.line >= 3
    assert problem.allowed
    assert "hunter2" not in str(problem)
