"""Unusual notations that Compose accepts. Each means the same here, or the difference is reported."""

import pytest

from orca.errors import InvalidSpecError
from orca.specs.file_loader import load_path
from orca.specs.text_loader import load_text
from tests.support.docker_compose import write_files

PROJECT = """\
services:
  vpn: {{image: x, container_name: tunnel}}
  app: {{image: x, {}}}
secrets:
  key: {{file: key}}
  own: {{file: key, external: false}}
  old: {{external: {{name: kept}}}}
"""


def load(directory, setting):
    loaded = load_path(write_files(directory / "shop", {"compose.yaml": PROJECT.format(setting), "key": "k"}))
    return loaded.specs[1], " ".join(one.message for one in loaded.ignored if one.line == 3)


@pytest.mark.parametrize(
    ("written", "meant", "warning"),
    [
        ("ports: [':80:80', '81:81/']", "ports: ['80:80', '81:81']", ""),
        ("ports: [{target: 53, published: 53, protocol: UDP}]", "ports: ['53:53/udp']", ""),
        ("ports: [90, '127.0.0.1::90']", "expose: [90]", "not published"),
        ("expose: ['8080:80']", "expose: [80]", "does not publish"),
        ("volumes: ['/a:/a:roz']", "volumes: ['/a:/a']", "'roz' is ignored"),
        ("volumes: ['/a:/a:ro,rw,z,Z,rshared,rslave']", "volumes: ['/a:/a:Z,rslave']", ""),
        ("volumes: [{type: tmpfs, target: /t, tmpfs: {size: 0}}]", "tmpfs: /t", ""),
        ("environment: ['', A=1], labels: ['']", "environment: [A=1]", ""),
        ("labels: {since: 2020-02-03}", "labels: [since=2020-02-03]", "date keeps its spelling"),
        ("deploy: {labels: [a=b, orca.path=/a]}, expose: [80]", "labels: [orca.path=/a], expose: [80]", "not set"),
        ("deploy: {placement: {constraints: [node.role == manager]}}", "", "no Swarm roles"),
        ("stop_signal: sigint, tty: y, restart: none", "stop_signal: SIGINT, tty: true, restart: 'no'", ""),
        ("mem_limit: 0.3g, cpus: .5", "mem_limit: 322122547, cpus: 0.5", ""),
        ("mem_limit: -1", "", ""),
        ("cpus: 0.3333", "cpus: 0.334", "rounded up"),
        (
            "logging: {options: {max-size: 1k, max-file: 500}}",
            "logging: {options: {max-size: 16k, max-file: 100}}",
            "adjusted",
        ),
        ("healthcheck: {test: NONE}", "healthcheck: {disable: true}", "disables the check"),
        ("secrets: [{source: key, mode: 256}]", "secrets: [{source: key, mode: 0400}]", "mode 0400"),
        ("secrets: [{source: key, target: ./k}]", "secrets: [{source: key, target: k}]", ""),
        ("network_mode: 'container:tunnel'", "network_mode: 'service:vpn'", ""),
        ("command: 'serve --fast 2>&1 && echo'", "command: [serve, --fast]", "ends before '>'"),
    ],
)
def test_notation_means_the_same_as_its_plain_form(tmp_path, written, meant, warning):
    spec, warnings = load(tmp_path, written)
    assert spec == load(tmp_path, meant)[0]
    assert warning in warnings if warning else not warnings


def test_values_that_docker_allows_are_kept(tmp_path):
    spec, warnings = load(
        tmp_path,
        "ports: ['0.0.0.0:80:80', '[::]:80:80', '30000-30499:30000-30499/udp'], stop_grace_period: 2h,"
        "extra_hosts: ['_db:10.0.0.1'], security_opt: ['no-new-privileges=True'], tmpfs: '/t:size=0',"
        "secrets: [own, old]",
    )
    assert ([port.host_ip for port in spec.ports[:2]], len(spec.ports)) == (["0.0.0.0", "::"], 502)
    assert (spec.stop_timeout_s, spec.source.extra_hosts, warnings) == (7200, ("_db:10.0.0.1",), "")
    assert (spec.mounts[0].options.tmpfs, [file.secret for file in spec.files]) == (("size=0",), ["own", "kept"])


def test_private_selinux_label_on_a_volume_is_reported():
    text = "services: {app: {image: x, volumes: ['data:/d:Z']}}\nvolumes: {data: }"
    (warning,) = load_text(text, filename="compose.yaml").ignored
    assert "shared SELinux label" in warning.message


@pytest.mark.parametrize(
    ("setting", "alternative"),
    [
        ("ports: ['10000-20000:10000-20000/udp']", "network_mode"),
        ("ports: ['0.0.0.0:80:80', '127.0.0.1:80:81']", "an unused host port"),
        ("network_mode: 'container:stranger'", "service:NAME"),
        ("command: 'echo \"a'", "balanced quotes"),
    ],
)
def test_unsupported_notation_is_rejected_with_its_line_and_an_alternative(tmp_path, setting, alternative):
    with pytest.raises(InvalidSpecError) as caught:
        load(tmp_path, setting)
    (problem,) = caught.value.problems
    assert (problem.line, alternative in str(problem)) == (3, True)


def test_syntax_error_is_not_hidden_by_errors_in_the_override_file(tmp_path):
    files = {"compose.yaml": "services:\n\tapp: {image: x}", "compose.override.yaml": "services: {app: {user: a}}"}
    with pytest.raises(InvalidSpecError) as caught:
        load_path(write_files(tmp_path, files))
    assert [(one.file, one.line) for one in caught.value.problems] == [("compose.yaml", 2)]
