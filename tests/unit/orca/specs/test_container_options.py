"""Container and network options mean the same in both formats, are validated, and are confined and derived safely."""

import msgspec
import pytest

from node.services.host_access_policy import _host_privileges
from node.services.spec_diff import field_changes
from orca.errors import InvalidSpecError
from orca.model.spec.connectivity import network_of, options_of, with_network, with_options
from orca.model.spec.container_options import ContainerOptions
from orca.model.spec.job_derivation import job_of
from orca.model.spec.service import ServiceSpec
from orca.specs.container_options import OPTIONS
from orca.specs.project_validation import check_services
from orca.specs.text_loader import load_text
from tests.support.service_files import with_defaults_of_service_files

FILES = {"profile.json": b'{\n "defaultAction": "SCMP_ACT_ALLOW"\n}', "broken.json": b"{"}
SUBNET = "networks: {n: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}"


def load(fields, top=""):
    text = f"name: shop\nservices:\n  my_db: {{image: db}}\n  web: {{image: web, {fields}}}\n{top}"
    return load_text(text, filename="compose.yaml", read_file=FILES.__getitem__).specs[1]


def test_every_field_has_exactly_one_option():
    assert sorted(one.name for one in OPTIONS if one.is_extended) == sorted(ContainerOptions.__struct_fields__)


@pytest.mark.parametrize(
    ("compose", "toml"),
    [
        ("sysctls: [net.core.somaxconn=9]", 'sysctls = { "net.core.somaxconn" = 9 }'),
        ("runtime: runsc", 'runtime = "docker"\noci_runtime = "runsc"'),
        ("group_add: [44, video], dns: 10.0.0.1", 'group_add = [44, "video"]\ndns = ["10.0.0.1"]'),
        ("devices: [{source: /dev/a, permissions: r}]", 'devices = ["/dev/a:/dev/a:r"]'),
        ("cpu_period: 100ms, cpu_quota: 500us", "cpu_period = 100000\ncpu_quota = 500"),
        ("cpus: 2, mem_limit: 1g", 'resources = { cpu = 2, memory = "1Gi", reserved = {} }'),
        ("mem_reservation: 8m", 'mem_reservation = "8Mi"\nresources.reserved.memory = "8Mi"'),
        (
            "deploy: {resources: {reservations: {cpus: '0.5', memory: 8m}}}",
            'mem_reservation = "8Mi"\nresources.reserved = { cpu = 0.5, memory = "8Mi" }',
        ),
        ("cpus: 1, deploy: {resources: {reservations: {cpus: '2'}}}", "resources.cpu = 1"),
        ("deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}", 'gpus = "all"'),
        ("logging: {driver: syslog, options: {tag: x}}", 'log_driver = "syslog"\nlog_options = { tag = "x" }'),
        ("extra_hosts: {a: [10.0.0.1, '::1']}", 'extra_hosts = ["a:10.0.0.1", "a=::1"]'),
        ("security_opt: ['seccomp:profile.json']", """security_opt = ['seccomp={"defaultAction":"SCMP_ACT_ALLOW"}']"""),
        ("user: '', hostname: '', shm_size: 0, cpus: 0, mem_limit: 0, network_mode: ''", ""),
        ("links: ['my_db:sql'], depends_on: [my_db]", 'links = { sql = "my-db" }\ndepends_on = ["my-db"]'),
        ("network_mode: 'service:my_db'", 'network_mode = "service:my-db"'),
    ],
)
def test_both_formats_give_the_same_spec(compose, toml):
    text = (
        f'project = "shop"\n[[service]]\nname = "my-db"\nimage = "db"\n[[service]]\nname = "web"\nimage = "web"\n{toml}'
    )
    left = with_defaults_of_service_files(load(compose))
    right = load_text(text, filename="service.toml").specs[1]
    for field in ("source", "resources", "networks", "network", "depends_on", "placement"):
        assert getattr(left, field) == getattr(right, field)
    assert msgspec.json.decode(msgspec.json.encode(left), type=ServiceSpec) == left


@pytest.mark.parametrize(
    ("fields", "top", "key", "said"),
    [
        ("network_mode: 'container:x'", "", "network_mode", "service:NAME"),
        ("pid: 'container:x'", "", "pid", "service:NAME"),
        ("network_mode: 'service:nobody'", "", "network_mode", "does not exist"),
        ("network_mode: 'service:web'", "", "network_mode", "its own"),
        ("network_mode: 'service:my_db', ports: ['80:80']", "", "network_mode", "owns the network"),
        ("network_mode: 'service:my_db', hostname: x", "", "hostname", "set it on my-db"),
        ("network_mode: host, networks: [default]", "", "network_mode", "cannot be combined"),
        ("sysctls: {vm.max_map_count: 1}", "", "sysctls", "on the host"),
        ("security_opt: [seccomp=broken.json]", "", "security_opt", "not a seccomp profile"),
        ("security_opt: [sandbox]", "", "security_opt[0]", "invalid security option"),
        ("cpus: 1, cpu_quota: 5000", "", "cpu_quota", "cannot be combined"),
        ("dns: [example.com]", "", "dns[0]", "invalid address"),
        ("post_start: [{user: root}]", "", "post_start[0]", "no command"),
        ("networks: {n: {ipv4_address: 10.8.0.2}}", SUBNET, "networks.n", "not in a subnet"),
        ("scale: 2, networks: {n: {ipv4_address: 10.9.0.2}}", SUBNET, "networks.n", "one replica"),
    ],
)
def test_invalid_option_is_rejected_at_its_line(fields, top, key, said):
    with pytest.raises(InvalidSpecError) as caught:
        load(fields, top)
    (problem,) = caught.value.problems
    assert (problem.line, problem.key) == (4, f"services.web.{key}")
    assert said in str(problem)


@pytest.mark.parametrize(
    "change",
    [
        lambda spec: with_options(spec, memswap_limit=2**30),
        lambda spec: with_options(spec, pid="container:abc"),
        lambda spec: with_options(spec, ipc="service:other/db"),
        lambda spec: with_options(spec, security_opt=("no-new-privileges:true,seccomp=unconfined",)),
        lambda spec: with_network(msgspec.structs.replace(spec, networks=()), mode="orca-other-default"),
        lambda spec: with_network(msgspec.structs.replace(spec, networks=()), mode="service:db"),
    ],
)
def test_api_requests_are_validated_too(change):
    spec = load("")
    assert not check_services([spec])
    assert check_services([change(spec)])


@pytest.mark.parametrize(
    ("fields", "top"),
    [
        *((f"{key}: host", "") for key in ("network_mode", "pid", "ipc", "uts", "userns_mode", "cgroup")),
        *((f"security_opt: ['{text}']", "") for text in ("label:disable", "apparmor:x", "seccomp=profile.json")),
        *((f"{key}: true", "") for key in ("use_api_socket", "oom_kill_disable")),
        *((text, "") for text in ("devices: [/dev/x]", "device_cgroup_rules: ['a *:* rwm']", "gpus: all")),
        *((text, "") for text in ("runtime: nvidia", "cgroup_parent: x", "oom_score_adj: -1", "annotations: [a=b]")),
        *((text, "") for text in ("network_mode: bridge", "network_mode: other", "logging: {driver: syslog}")),
        ("pre_stop: [{command: x, privileged: true}]", ""),
        *(
            ("networks: [n]", f"networks: {{n: {{{text}}}}}")
            for text in ("external: true", "name: x", "driver: ipvlan")
        ),
        ("networks: [n]", SUBNET),
    ],
)
def test_host_access_is_recognized(fields, top):
    assert list(_host_privileges(load(fields, top)))


def test_confined_options_are_not_host_access():
    fields = "security_opt: ['no-new-privileges:true'], pid: 'service:my_db', oom_score_adj: 5, gpus: [{count: 1}]"
    assert not list(_host_privileges(load(f"{fields}, networks: [n]", "networks: {n: {internal: true, name: shop_n}}")))


def test_job_keeps_the_confinement_of_its_service_but_not_its_identity():
    fields = (
        "tty: true, pid: 'service:my_db', security_opt: [no-new-privileges], networks: {n: {ipv4_address: 10.9.0.2}}"
    )
    spec = load(fields, SUBNET)
    job = job_of(spec, "job", {})
    assert options_of(job) == ContainerOptions(pid="service:my-db", security_opt=("no-new-privileges",))
    assert (network_of(job).definitions, network_of(job).attachments) == (network_of(spec).definitions, {})
    assert not check_services([job])


def test_memory_settings_that_contradict_the_limit_are_dropped_with_a_warning():
    text = "services:\n  a:\n    image: a\n    mem_limit: 1g\n    memswap_limit: 8m\n    mem_reservation: 2g"
    loaded = load_text(text, filename="compose.yaml")
    assert [one.line for one in loaded.ignored] == [5, 6]
    assert (loaded.specs[0].source.options, loaded.specs[0].resources.memory_bytes) == (None, 2**30)


def test_external_network_host_is_host_mode():
    spec = load("networks: [n], ports: ['80:80']", "networks: {n: {external: true, name: host}}")
    assert spec == load("network_mode: host, expose: [80]")


def test_plan_names_the_changed_option():
    changes = field_changes(load("sysctls: {net.a: 1}"), load("sysctls: {net.a: 2}"))
    assert [(one.key, one.before, one.after) for one in changes] == [("source.options.sysctls.net.a", '"1"', '"2"')]
