"""PyPI's Synapse as `matrixdotorg/synapse`."""

from tests.system.apps.layer import Image, build_layers

UID = 991
SECOND_NS = 10**9
SETTINGS = {
    "Entrypoint": ["/start.sh"],
    "ExposedPorts": {"8008/tcp": {}, "8009/tcp": {}, "8448/tcp": {}},
    "Healthcheck": {
        "Test": ["CMD-SHELL", "curl -fsS http://localhost:8008/health"],
        "StartPeriod": 5 * SECOND_NS,
        "Interval": 15 * SECOND_NS,
        "Timeout": 5 * SECOND_NS,
    },
}


def install(layer, version):
    layer.add_python_packages(f"matrix-synapse=={version}")
    layer.add_user("synapse", UID, "/data")
    layer.add_curl()


def images(version):
    return [Image(f"matrixdotorg/synapse:v{version}", version, SETTINGS, build_layers(install, version))]
