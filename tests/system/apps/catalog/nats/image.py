"""Debian's NATS server as `nats`."""

from tests.system.apps.layer import Image, build_layers

SETTINGS = {
    "Entrypoint": ["/nats-server"],
    "Cmd": ["--config", "nats-server.conf"],
    "ExposedPorts": {"4222/tcp": {}, "6222/tcp": {}, "8222/tcp": {}},
}


def install(layer, version):
    layer.add_debian_packages([f"nats-server={version}-*"], ["/usr/sbin/nats-server"])
    layer.add_link("/nats-server", "/usr/sbin/nats-server")
    layer.path("/nats-server.conf").write_text("port: 4222\nmonitor_port: 8222\n")


def images(version):
    return [Image(f"nats:{version}", version, SETTINGS, build_layers(install, version))]
