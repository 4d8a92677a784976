"""Debian's InfluxDB as `influxdb`."""

from tests.system.apps.layer import Image, build_layers

SETTINGS = {
    "Entrypoint": ["/entrypoint.sh"],
    "Cmd": ["influxd"],
    "ExposedPorts": {"8086/tcp": {}},
    "Volumes": {"/var/lib/influxdb": {}},
}


def install(layer, version):
    layer.add_debian_packages([f"influxdb={version}*"], ["/usr/bin/influxd"])
    layer.add_curl()


def images(version):
    return [Image(f"influxdb:{version}", version, SETTINGS, build_layers(install, version))]
