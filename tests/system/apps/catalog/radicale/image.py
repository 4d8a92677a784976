"""PyPI's Radicale as `kozea/radicale`."""

from tests.system.apps.layer import Image, build_layers

UID = 1000
SETTINGS = {
    "User": "radicale",
    "WorkingDir": "/app",
    "Entrypoint": ["radicale"],
    "Cmd": ["--hosts", "0.0.0.0:5232,[::]:5232"],
    "ExposedPorts": {"5232/tcp": {}},
    "Volumes": {"/var/lib/radicale": {}},
}


def install(layer, version):
    layer.add_python_packages(f"radicale=={version}")
    layer.add_user("radicale", UID, "/var/lib/radicale")
    layer.add_directories("/app")
    layer.add_directories("/var/lib/radicale", uid=UID)


def images(version):
    return [Image(f"kozea/radicale:{version}", version, SETTINGS, build_layers(install, version))]
