"""Debian's Prometheus as `prom/prometheus`."""

from tests.system.apps.layer import Image, build_layers

NOBODY = 65534
SETTINGS = {
    "User": "nobody",
    "WorkingDir": "/prometheus",
    "Entrypoint": ["/bin/prometheus"],
    "Cmd": ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"],
    "ExposedPorts": {"9090/tcp": {}},
    "Volumes": {"/prometheus": {}},
}


def install(layer, version):
    layer.add_debian_packages([f"prometheus={version}+*"], ["/usr/bin/prometheus", "/usr/share/prometheus"])
    layer.add_directories("/etc/prometheus", "/prometheus", uid=NOBODY)
    layer.add_curl()


def images(version):
    return [Image(f"prom/prometheus:v{version}", version, SETTINGS, build_layers(install, version))]
