"""Which components link, and what happens to those that do not."""

import re

import pytest

from node.runtime.wasm.component_linker import ENGINE_INTERFACES, INTERFACES
from orca.errors import ModuleInvalidError
from tests.process.node.runtime.wasm.guests import WasmSubject
from tests.process.node.runtime.wasm.test_requests import COMPONENT, PORTS, serving
from tests.support.contracts.runtime import launch, running
from tests.support.wasm_apps.build import standard_wit

pytestmark = pytest.mark.long

KEY_VALUE = '(import "wasi:keyvalue/store@0.2.0-draft" (instance (export "open" (func))))'


def importing(text):
    return COMPONENT.replace("(component\n", f"(component\n{text}\n")


@pytest.mark.parametrize("version", ["0.2.0", "0.2.1", "0.2.3", "0.2.6", "0.2.12", "0.2.99"])
async def test_every_0_2_release_links_with_its_renamed_resources(tmp_path, version):
    fields = '(export "fields" (type $fields (sub resource)))'
    aliases = (
        '(alias outer 1 $error (type $e)) (export "io-error" (type (eq $e))) (export "headers" (type (eq $fields)))'
    )
    clock = '(import "wasi:random/random@0.2.0" (instance (export "get-random-u64" (func (result u64)))))'
    source = importing(clock).replace(fields, f"{fields} {aliases}").replace("@0.2.0", f"@{version}")
    subject = WasmSubject(tmp_path)
    async with serving(subject, subject.workload(source, ports=PORTS)) as (_, client):
        assert (await client.get("/path")).body == b"/path"


@pytest.mark.parametrize(
    ("text", "named"),
    [
        (KEY_VALUE, "imports wasi:keyvalue/store@0.2.0-draft, which"),
        ('(import "wasi:cli/stdout@0.3.0" (instance (export "get-stdout" (func))))', "imports wasi:cli/stdout@0.3.0"),
        ('(import "wasi:io/poll@0.2.0" (instance (export "fly" (func))))', "imports wasi:io/poll@0.2.0 (fly)"),
        ('(import "wasi:cli/exit@0.2.0" (instance (export "fly" (func))))', "wasi:cli/exit@0.2.0"),
        ('(import "greet" (func))', "imports greet"),
        ("(core module $m (func $f unreachable) (start $f)) (core instance (instantiate $m))", "cannot instantiate"),
    ],
)
async def test_component_that_cannot_run_is_rejected_with_the_reason(tmp_path, text, named):
    subject = WasmSubject(tmp_path)
    runtime = subject.make()
    async with running(runtime):
        with pytest.raises(ModuleInvalidError, match=re.escape(named)):
            await launch(runtime, subject.workload(importing(text), ports=PORTS))


async def test_replica_from_before_the_upgrade_keeps_running_with_an_unused_import(tmp_path):
    subject = WasmSubject(tmp_path)
    workload = subject.workload(importing(KEY_VALUE), ports=PORTS)
    (log := tmp_path / "cache" / "logs" / workload.allocation).mkdir(parents=True)
    (log / "old").touch()
    async with serving(subject, workload) as (_, client):
        assert (await client.get("/path")).status == 200


@pytest.mark.wasm_apps
def test_every_stable_function_of_the_standard_wit_is_implemented():
    wanted = set()
    for path in standard_wit().glob("*/*.wit"):
        text = re.sub(r"//.*", "", path.read_text())
        text = re.sub(r"@unstable\(.*?\)\s*(interface [^{]*\{.*?\n\}|[^;]*;)", "", text, flags=re.DOTALL)
        package = re.search(r"package ([a-z:]+)@", text)[1]
        for interface, body in re.findall(r"^interface ([a-z-]+) \{(.*?)^\}", text, re.DOTALL | re.MULTILINE):
            name, resource = f"{package}/{interface}", r"resource ([a-z-]+) \{(.*?)\}"
            wanted |= {(name, one) for one in re.findall(r"([a-z0-9-]+): func", re.sub(resource, "", body, flags=re.S))}
            for kind, members in re.findall(resource, body, re.DOTALL):
                wanted |= {(name, f"[constructor]{kind}") for _ in re.findall(r"constructor\(", members)}
                found = re.findall(r"([a-z0-9-]+): (static )?func", members)
                wanted |= {(name, f"[{'static' if static else 'method'}]{kind}.{one}") for one, static in found}
    elsewhere = {*ENGINE_INTERFACES, "wasi:cli/run", "wasi:http/incoming-handler"}
    ours = {(name, function) for name, one in INTERFACES.items() for function in one.functions if "config" not in name}
    assert ours == {one for one in wanted if one[0] not in elsewhere}


async def test_engine_provides_the_function_that_0_2_12_made_stable(tmp_path):
    text = '(import "wasi:cli/exit@0.2.12" (instance (export "exit-with-code" (func (param "status-code" u8)))))'
    subject = WasmSubject(tmp_path)
    async with serving(subject, subject.workload(importing(text), ports=PORTS)) as (_, client):
        assert (await client.get("/path")).status == 200
