"""PyPI's Synapse as `matrixdotorg/synapse`."""

from tests.system.apps.layer import Image, build_layers

UID = 991
SETTINGS = {
    "Entrypoint": ["/start.sh"],
    "ExposedPorts": {"8008/tcp": {}, "8009/tcp": {}, "8448/tcp": {}},
}


def install(layer, version):
    layer.add_python_packages(f"matrix-synapse=={version}")
    layer.add_user("synapse", UID, "/data")


def images(version):
    return [Image(f"matrixdotorg/synapse:v{version}", version, SETTINGS, build_layers(install, version))]
