"""The outgoing policy of Wasm services, and its entries in a service file."""

from ipaddress import ip_address

import msgspec
import pytest

from node.api.caller import Caller
from node.services.host_access_policy import check_confined
from orca.errors import ForbiddenError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.network.allowed_hosts import AllowedHosts
from orca.model.spec.service import ContainerImage, MountSpec, ServiceSpec, WasmModule
from orca.specs.project_validation import check_services

PUBLIC, PUBLIC_V6 = "93.184.216.34", "2606:2800:220:1::1"


def wasm(**fields):
    return ServiceSpec(name="app", source=WasmModule(module="sha256:" + "0" * 64, **fields))


@pytest.mark.parametrize(
    ("entry", "address", "port", "name", "is_allowed"),
    [
        ("api.example.com", PUBLIC, 443, "API.example.com.", True),
        ("api.example.com", PUBLIC_V6, 443, "api.example.com", True),
        ("api.example.com", PUBLIC, 443, "", False),
        ("api.example.com", PUBLIC, 443, "other.example.com", False),
        ("api.example.com:443", PUBLIC, 80, "api.example.com", False),
        ("*.example.com", PUBLIC, 443, "a.b.example.com", True),
        ("*.example.com", PUBLIC, 443, "example.com", False),
        ("*.example.com", PUBLIC, 443, "badexample.com", False),
        ("*", PUBLIC, 443, "", True),
        (PUBLIC, PUBLIC, 443, "any.example.com", True),
        ("10.0.0.0/8:5432", "10.1.2.3", 5432, "db.example.com", True),
        ("10.0.0.0/8:5432", "::ffff:10.1.2.3", 5432, "", True),
        ("10.0.0.0/8:5432", "10.1.2.3", 22, "", False),
        ("[fd00::/8]", "fd00::1", 80, "", True),
        ("127.0.0.1:81", "127.0.0.1", 81, "", True),
        ("0.0.0.0/0", "127.0.0.1", 81, "", False),
        ("0.0.0.0/0", "0.0.0.0", 81, "", False),
        ("[::/0]", "::ffff:127.0.0.1", 81, "", False),
        ("[::/0]", "::1", 81, "", False),
        ("[::/0]", "::", 81, "", False),
    ],
)
def test_entry_allows_only_what_it_names(entry, address, port, name, is_allowed):
    assert (not AllowedHosts([entry]).objection(ip_address(address), port, name)) is is_allowed


@pytest.mark.parametrize(
    "address",
    [
        *("127.0.0.2", "10.48.0.2", "172.17.0.1", "192.168.1.1", "169.254.0.1", "100.64.0.1", "198.18.0.1"),
        *("224.0.0.1", "::1", "fe80::1", "fd00::1", "::ffff:10.0.0.1", "64:ff9b::a00:1", "::a00:1", "2002:a00:1::"),
    ],
)
def test_name_never_allows_an_address_that_is_not_public(address):
    assert AllowedHosts(["*", "api.example.com"]).objection(ip_address(address), 443, "api.example.com")


@pytest.mark.parametrize(
    "entry",
    ["", "https://a.com", "a.com/x", "a.com:0", "a.com:70000", "a*.com", "::1", "127.0.0.1", "10.0.0.1/8", "1.2.3"],
)
def test_invalid_entry_is_reported_with_its_position(entry):
    assert "allowed_hosts[1]" in str(check_services([wasm(allowed_hosts=("a.com", entry))]))


def test_only_a_wasm_service_can_mount_the_root():
    spec = msgspec.structs.replace(wasm(), mounts=(MountSpec(source="data", target="/"),))
    assert not check_services([spec])
    assert check_services([msgspec.structs.replace(spec, source=ContainerImage(image="a"))])


def test_token_that_is_limited_to_projects_cannot_allow_private_addresses():
    caller = Caller(actor="ci", origin="test", role=ApiRole.DEPLOYER, projects=("default",))
    check_confined(caller, wasm(allowed_hosts=("*", "a.com", PUBLIC)))
    for entry in ("10.0.0.5", "127.0.0.1:80", "0.0.0.0/0", "8.0.0.0/6"):
        with pytest.raises(ForbiddenError, match=entry):
            check_confined(caller, wasm(allowed_hosts=(entry,)))
