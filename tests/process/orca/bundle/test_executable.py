"""The executable, as a user downloads it: on a host with nothing but glibc, and with the faults of a first run."""

import http.server
import os
import re
import shlex
import shutil
import ssl
import subprocess
import threading
import time
from pathlib import Path

import pytest

from orca.bundle.own_code import pack_release
from orca.cli.servers.release_delivery import UNPACKED_BYTES_MAX
from tests.support.bundles import build_executable
from tests.support.paths import ROOT

pytestmark = pytest.mark.long

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
GLIBC = ("c.so.6", "m.so.6", "dl.so.2", "pthread.so.0", "rt.so.1", "util.so.1", "resolv.so.2")
IMPORT_EVERYTHING = """
import importlib, pathlib, sysconfig
for module in pathlib.Path(sysconfig.get_path("stdlib"), "lib-dynload").iterdir():
    importlib.import_module(module.name.partition(".")[0])
import apprise, authlib.oidc.core, dns.resolver, gguf, h2.connection, hf_xet, huggingface_hub, lexicon.config
import llama_cpp, lmdb, numpy, pynvml, pyrage, re2, wasmtime, zoneinfo
import opentelemetry.exporter.otlp.proto.http.trace_exporter, opentelemetry.sdk.trace
import node.agent.main, orca.bundle.parts
import botocore.session, ssl
botocore.session.Session().get_service_model("route53")
zoneinfo.ZoneInfo("Europe/Oslo")
print(ssl.create_default_context().cert_store_stats()["x509_ca"])
"""
FETCH_WITH = {
    "ssl": "import sys, urllib.request; urllib.request.urlopen(sys.argv[1])",
    "urllib3": "import orca.host.host_trust as trust, sys; trust.configure_libraries()\n"
    "import requests; requests.get(sys.argv[1])",
}
GREET_WITH_BINARY_NAME = r"""
import contextlib, ssl
from node.proxy.transport.tls_server_socket import make_context, suppress_sni_tracebacks
sent, received = ssl.MemoryBIO(), ssl.MemoryBIO()
with contextlib.suppress(ssl.SSLWantReadError):
    ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), sent, server_hostname="a.example").do_handshake()
received.write(sent.read().replace(b"a.example", b"\xff.example"))
server = make_context()
server.sni_callback = print
with suppress_sni_tracebacks():
    try:
        server.wrap_bio(received, sent, server_side=True).do_handshake()
    except ssl.SSLError as error:
        print(error.reason)
"""
HOMEMADE_CERTIFICATES = """
    key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    openssl req -x509 $key -subj /CN=office -keyout ca.key -out ca.pem
    openssl req -x509 $key -subj /CN=office -keyout stranger.key -out stranger.pem
    openssl req $key -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout server.key |
        openssl x509 -req -CA ca.pem -CAkey ca.key -copy_extensions copy -out server.pem
"""


@pytest.fixture(scope="module")
def executable(tmp_path_factory):
    return build_executable(tmp_path_factory.mktemp("download") / "my orca")


@pytest.fixture(scope="module")
def release(executable, tmp_path_factory):
    """The directory that two first runs at once leave."""
    store = tmp_path_factory.mktemp("host") / "a store"
    environ = {"PATH": os.defpath, "ORCA_RELEASES": str(store)}
    runs = [subprocess.Popen([executable, "--version"], env=environ, stdout=subprocess.DEVNULL) for _ in range(2)]
    assert [one.wait() for one in runs] == [0, 0]
    assert {path.name for path in store.iterdir()} == {"parts", pack_release().name}
    yield store / pack_release().name
    shutil.rmtree(store)


def run(*command, stdin="", **variables):
    environ = {"PATH": os.defpath, **{name: str(value) for name, value in variables.items()}}
    return subprocess.run(command, env=environ, input=stdin, capture_output=True, text=True, timeout=200, check=False)


def only_error(done):
    """Return the message of a command that failed with one error and at most a hint."""
    assert done.returncode, done.stdout
    assert re.fullmatch(r"error: .*\n(hint: .*\n)?", done.stderr), done.stderr
    return done.stderr


def test_scripts_pass_shellcheck(executable):
    script = executable.read_bytes().partition(b"\n\n\n\n")[0].decode()
    done = run("shellcheck", "-", stdin=script)
    assert done.returncode == 0, done.stdout


def test_later_run_ignores_the_users_python_settings(executable, release, tmp_path):
    (tmp_path / "msgspec.py").write_text("raise SystemExit('the wrong one')")
    settings = {"ORCA_RELEASES": release.parent, "PYTHONPATH": tmp_path, "PYTHONHOME": tmp_path}

    assert "replicas" in run(executable, "generate", "redis with 2 replicas", **settings).stdout

    helper = tmp_path / "git-remote-orca"
    helper.symlink_to(executable)
    installed = run(release / "bin/git-remote-orca")
    assert "git" in installed.stderr
    assert run(helper, **settings).stderr == installed.stderr


def test_children_ignore_packages_in_the_users_home(release):
    assert run(release / "bin/python", "-c", "import site; print(site.ENABLE_USER_SITE)").stdout == "False\n"


def test_release_names_itself_as_its_checkout_does_and_has_the_parts_for_a_server(release):
    program = """
from orca.bundle.own_code import pack_release
from orca.bundle.parts import is_at_hand, required_parts
from orca.weights.runtime_packages import own_engine
platform = own_engine().name.removeprefix("engine-").rpartition("-")[0]
print(pack_release().name, all(map(is_at_hand, [own_engine(), *required_parts(pack_release(), platform)])))
"""
    done = run(release / "bin/python", "-Ic", program, XDG_CACHE_HOME="/nonexistent")
    assert done.stdout.split() == [release.name, "True"], done.stderr


def test_openssl_trusts_the_host_and_reads_nothing_from_its_builders_home(release):
    program = "import ssl; print(*ssl.get_default_verify_paths(), sep='\\n')"
    paths = run(release / "bin/python", "-Ic", program).stdout.splitlines()
    assert paths[0] == "/etc/ssl/certs/ca-certificates.crt"
    assert "/opt/orca-releases/ssl/cert.pem" in paths

    own = run(release / "bin/python", "-Ic", program, SSL_CERT_FILE=ROOT / "README.md").stdout.splitlines()
    assert own[:2] == [str(ROOT / "README.md"), "None"]


def test_client_cannot_flood_the_log_with_a_binary_server_name(release):
    done = run(release / "bin/python", "-Ic", GREET_WITH_BINARY_NAME)

    assert (done.stdout, done.stderr) == ("CALLBACK_FAILED\n", "")


@pytest.fixture
def homemade_https(tmp_path):
    """The port of a server whose authority was made with OpenSSL's defaults."""
    subprocess.run(["sh", "-ec", HOMEMADE_CERTIFICATES], cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.parametrize("library", FETCH_WITH)
def test_private_authority_is_judged_as_curl_judges_it(release, homemade_https, tmp_path, library):
    cases = [("localhost", "ca.pem", True), ("localhost", "stranger.pem", False), ("127.0.0.1", "ca.pem", False)]
    for host, authority, is_accepted in cases:
        url = f"https://{host}:{homemade_https}/"

        by_curl = run("curl", "--cacert", tmp_path / authority, url)
        by_orca = run(release / "bin/python", "-Ic", FETCH_WITH[library], url, SSL_CERT_FILE=tmp_path / authority)

        assert (by_curl.returncode == 0) == is_accepted, by_curl.stderr
        assert (by_orca.returncode == 0) == is_accepted, by_orca.stderr


@needs_root
def test_file_runs_a_node_on_a_host_with_only_busybox_and_glibc(executable, tmp_path):
    root = tmp_path / "root"
    for name in ("bin", "etc", "dev", "proc", "sys", "tmp", "root"):
        (root / name).mkdir(parents=True)
    shutil.copy(shutil.which("busybox"), root / "bin")
    (root / "etc/passwd").write_text("root:x:0:0::/root:/bin/sh\n")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
    linked = [Path(path) for path in re.findall(r"/\S+", run("ldd", "/bin/true").stdout)]
    libraries = next(path.parent for path in linked if path.name == "libc.so.6")
    for path in (*linked, *(libraries / f"lib{name}" for name in GLIBC)):
        (root / path.parent.relative_to("/")).mkdir(parents=True, exist_ok=True)
        shutil.copy(path, root / path.relative_to("/"))
    os.link(executable, root / "bin/orca")

    inside = "/bin/busybox --install /bin; ip link set lo up; orca demo; /opt/orca-releases/*/bin/python -I -"
    mounts = "; ".join(f"mount --rbind /{name} {name}" for name in ("dev", "proc", "sys"))
    script = f"cd {shlex.quote(str(root))}; {mounts}; exec /usr/sbin/chroot . /bin/busybox sh -ec {shlex.quote(inside)}"
    done = run("unshare", "--mount", "--net", "sh", "-ec", script, stdin=IMPORT_EVERYTHING, HOME="/root")

    assert done.returncode == 0, done.stdout + done.stderr
    assert "recovered: the service responds again" in done.stdout
    assert int(done.stdout.split()[-1]) > 50, "a host without certificates trusts the public authorities"
    used_kib = run("du", "-sk", next(root.glob("opt/orca-releases/*/complete")).parent).stdout.split()[0]
    assert int(used_kib) * 1024 < UNPACKED_BYTES_MAX
    shutil.rmtree(root / "opt")


@pytest.mark.parametrize("damage", ["cut in a part", "cut by one byte", "changed"])
def test_damaged_file_gets_one_error_and_installs_nothing(executable, tmp_path, damage):
    content = bytearray(executable.read_bytes())
    if damage == "changed":
        content[100_000] ^= 1
    else:
        del content[-1 if damage == "cut by one byte" else 100_000 :]
    (tmp_path / "orca").write_bytes(content)

    done = run("sh", tmp_path / "orca", "--version", ORCA_RELEASES=tmp_path / "store")

    assert "is damaged or cut off" in only_error(done)
    assert [path.name for path in (tmp_path / "store").iterdir()] == ["parts"]
    assert not list(tmp_path.glob("store/parts/.*"))
    shutil.rmtree(tmp_path)


def test_file_that_is_cut_off_in_its_script_fails_and_does_nothing(executable, tmp_path):
    (tmp_path / "orca").write_bytes(executable.read_bytes()[:1000])

    assert run("sh", tmp_path / "orca", "--version", ORCA_RELEASES=tmp_path / "store").returncode
    assert not (tmp_path / "store").exists()


@needs_root
@pytest.mark.parametrize("size", ["5m", "150m"], ids=["for its parts", "for its files"])
def test_full_disk_gets_one_error_and_leaves_no_draft(executable, tmp_path, size):
    script = 'cd "$ORCA_RELEASES"; mount -t tmpfs -o "size=$1" small .; '
    script += '"$0" --version; code=$?; ls -A "$ORCA_RELEASES"; exit $code'

    done = run("unshare", "--mount", "sh", "-c", script, executable, size, ORCA_RELEASES=tmp_path)

    assert re.search("No space left|Wrote only", only_error(done))
    assert done.stdout.split() == ["parts"]


@pytest.mark.parametrize(
    ("program", "output", "expected"),
    [
        ("uname", "Linux riscv64", "no build for Linux riscv64"),
        ("uname", "Linux armv7l", "no build for Linux armv7l"),
        ("uname", "Darwin arm64", "was built without osx-arm64"),
        ("getconf", "glibc 2.17", "needs glibc 2.28 or later, and this host has glibc 2.17"),
    ],
)
def test_unsupported_host_is_named(executable, tmp_path, program, output, expected):
    (tmp_path / program).write_text(f"#!/bin/sh\necho {output}\n")
    (tmp_path / program).chmod(0o755)

    done = run(executable, "--version", PATH=f"{tmp_path}:{os.defpath}", ORCA_RELEASES=tmp_path / "store")

    assert expected in only_error(done)
    assert not (tmp_path / "store").exists()


@needs_root
def test_host_with_musl_is_named(executable, tmp_path):
    for name in ("bin", "lib", "dev"):
        (tmp_path / name).mkdir()
    shutil.copy(shutil.which("busybox"), tmp_path / "bin")
    (tmp_path / "lib/ld-musl-x86_64.so.1").touch()
    os.link(executable, tmp_path / "bin/orca")

    script = "/bin/busybox --install /bin; orca --version"
    done = run("/usr/sbin/chroot", tmp_path, "/bin/busybox", "sh", "-c", script)

    assert "this host has musl" in only_error(done)


def touch_days_ago(path, days):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    os.utime(path, (time.time() - days * 86400,) * 2)


def test_cleanup_spares_the_users_files_in_a_shared_directory(release):
    store = release.parent
    names = ("downloads/complete", "videos/complete", "parts/gears.tar.gz", ".draft-of-my-book")
    users_files = [store / name for name in names]
    leftovers = [store / "parts/.draft-aB3xYz", store / "parts/libraries-0123456789ab.tar.gz"]
    for age_days, path in enumerate((*users_files, *leftovers), start=1):
        touch_days_ago(path, age_days)

    assert run(release / "bin/python", "-Im", "orca.bundle.cleanup").returncode == 0

    assert [path for path in (*users_files, *leftovers) if path.exists()] == users_files


def test_old_release_is_deleted_once_nothing_runs_it(release):
    store = release.parent
    previous, of_gate, unused = (f"0.5.{number}-0123456789ab" for number in (2, 1, 0))
    for age_days, name in enumerate((previous, of_gate, unused), start=1):
        (store / name / "bin").mkdir(parents=True)
        (store / name / "parts.txt").write_text(f"orca-{name}.tar.gz\n")
        touch_days_ago(store / name / "complete", age_days)
        touch_days_ago(store / "parts" / f"orca-{name}.tar.gz", age_days)
    (store / of_gate / "bin/python").symlink_to(shutil.which("cat"))

    def clean_up():
        assert run(release / "bin/python", "-Im", "orca.bundle.cleanup").returncode == 0
        releases = {path.name for path in store.glob("0.5.*")}
        assert {path.name for path in store.glob("parts/orca-0.5.*")} == {f"orca-{name}.tar.gz" for name in releases}
        return releases

    with subprocess.Popen([store / of_gate / "bin/python"], stdin=subprocess.PIPE):
        assert clean_up() == {previous, of_gate}
    assert clean_up() == {previous}
    assert (release / "complete").exists()
