"""conda-forge's RabbitMQ as `rabbitmq`."""

import re

from tests.system.apps.layer import CONDA_PREFIX, PATH, Image, build_layers

UID = 999
DATA = "/var/lib/rabbitmq"
UNUSED_LIBRARIES = ("common_test", "debugger", "dialyzer", "diameter", "edoc", "megaco", "snmp", "ssh", "wx")
SETTINGS = {
    "Entrypoint": ["docker-entrypoint.sh"],
    "Cmd": ["rabbitmq-server"],
    "Env": [
        f"{PATH}:/opt/rabbitmq/sbin",
        f"HOME={DATA}",
        f"RABBITMQ_DATA_DIR={DATA}",
        "RABBITMQ_HOME=/opt/rabbitmq",
        "LANG=C.UTF-8",
    ],
    "ExposedPorts": {"4369/tcp": {}, "5671/tcp": {}, "5672/tcp": {}, "25672/tcp": {}},
    "Volumes": {DATA: {}},
}


def install(layer, version):
    erlang = ["bin/erl", "bin/epmd", "bin/escript", "lib/erlang"]
    rabbitmq = ["lib/rabbitmq/sbin", "lib/rabbitmq/plugins", "lib/rabbitmq/escript/rabbitmq-diagnostics"]
    layer.add_conda_package(f"rabbitmq-server={version}", [*erlang, *rabbitmq])
    libraries = f"{CONDA_PREFIX}/lib/erlang/lib"
    layer.remove(f"{libraries}/*/src", *(f"{libraries}/{name}-*" for name in UNUSED_LIBRARIES))

    # The package would keep its configuration and data under conda's prefix.
    defaults = layer.path(f"{CONDA_PREFIX}/lib/rabbitmq/sbin/rabbitmq-defaults")
    defaults.write_text(re.sub(r"(?m)^SYS_PREFIX=.*", "SYS_PREFIX=", defaults.read_text()))
    layer.add_link("/opt/rabbitmq", f"{CONDA_PREFIX}/lib/rabbitmq")

    layer.add_user("rabbitmq", UID, DATA)
    layer.add_directories(DATA, "/etc/rabbitmq", "/var/log/rabbitmq", uid=UID)


def images(version):
    return [Image(f"rabbitmq:{version}", version, SETTINGS, build_layers(install, version))]
