"""What goes into a release, and which engine a processor gets."""

import pytest

from orca.bundle import engine
from orca.bundle.engine_loader import choose_variant
from orca.bundle.lock import PLATFORMS, PYTHON, read_lock
from orca.bundle.own_code import pack_release
from orca.bundle.parts import required_parts
from tests.support.constraints import AI, ALL, parse_pins
from tests.support.paths import ROOT

HASWELL = "sse4_2 avx avx2 bmi1 bmi2 f16c fma abm movbe"
SKYLAKE_SERVER = f"{HASWELL} avx512f avx512bw avx512cd avx512dq avx512vl"


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_release_is_named_by_its_content_and_has_no_private_files(tmp_path):
    write(tmp_path, {"node/a.py": "1"})
    first = pack_release(tmp_path)
    write(tmp_path, {"orca/examples/.env": "secret", "orca/key.txt": "secret", "node/__pycache__/a.pyc": ""})
    assert pack_release(tmp_path).name == first.name
    write(tmp_path, {"node/a.py": "2"})
    assert pack_release(tmp_path).name != first.name


def test_release_has_the_dashboard_and_its_pins():
    static = {str(one.relative_to(ROOT)) for one in (ROOT / "node/api/dashboard/static").rglob("*.*")}
    assert static | {"node/api/dashboard/manual.zip", "orca/bundle/lock.toml"} <= pack_release().files.keys()


def test_change_of_orcas_own_code_changes_only_its_part(tmp_path):
    names = []
    for text in ("1", "2"):
        write(tmp_path, {"node/a.py": text})
        names.append({part.name for part in required_parts(pack_release(tmp_path), "linux-64")})
    assert names[1] - names[0] == {f"orca-{pack_release(tmp_path).name}"}


@pytest.mark.parametrize("platform", PLATFORMS)
def test_release_has_one_file_of_each_version_that_the_tests_use(platform):
    lock = read_lock()
    tested = parse_pins((ROOT / ALL).read_text() + (ROOT / AI).read_text(), PYTHON)
    wheels = lock.libraries | lock.extensions[platform]

    assert wheels.keys() <= {f"{name}=={version}" for name, (version, _) in tested.items()}
    assert {len(hashes) for hashes in (wheels | lock.interpreter[platform] | lock.engine).values()} == {1}


@pytest.mark.parametrize(
    ("platform", "cores", "expected"),
    [
        ("linux-64", [f"flags\t: {SKYLAKE_SERVER} avx512_vnni amx_int8"], "avx512"),
        ("linux-64", [f"flags\t: {SKYLAKE_SERVER}"], "avx2"),
        ("linux-64", [f"flags\t: {HASWELL}", "vmx flags\t: ept"], "avx2"),
        ("linux-64", ["flags\t: sse4_2 avx f16c"], "baseline"),
        ("linux-aarch64", ["Features\t: fp asimd fphp asimdhp asimddp"], "dotprod"),
        ("linux-aarch64", ["Features\t: fp asimd fphp asimdhp asimddp", "Features\t: fp asimd"], "baseline"),
        ("linux-aarch64", [], "baseline"),
    ],
)
def test_processor_gets_the_fastest_engine_that_all_its_cores_run(platform, cores, expected):
    variants = [(variant.name, variant.flags.split()) for variant in engine._VARIANTS[platform]]
    assert choose_variant(variants, "\n".join(cores)) == expected
