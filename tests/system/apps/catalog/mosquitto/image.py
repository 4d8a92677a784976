"""Debian's Mosquitto as `eclipse-mosquitto`."""

from tests.system.apps.layer import Image, build_layers

UID = 1883
SETTINGS = {
    "Entrypoint": ["/docker-entrypoint.sh"],
    "Cmd": ["/usr/sbin/mosquitto", "-c", "/mosquitto/config/mosquitto.conf"],
    "ExposedPorts": {"1883/tcp": {}},
    "Volumes": {"/mosquitto/data": {}, "/mosquitto/log": {}},
}


def install(layer, version):
    packages = [f"mosquitto={version}-*", "libdlt2", "libwrap0"]
    layer.add_debian_packages(packages, ["/usr/sbin/mosquitto", "/usr/lib/*/lib*.so.*"])
    layer.add_user("mosquitto", UID, "/var/empty")
    layer.add_directories("/mosquitto/config", "/mosquitto/data", "/mosquitto/log", uid=UID)


def images(version):
    return [Image(f"eclipse-mosquitto:{version}", version, SETTINGS, build_layers(install, version))]
