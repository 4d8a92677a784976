"""conda-forge's MinIO as `minio/minio`."""

from tests.system.apps.layer import Image, build_layers

SETTINGS = {
    "Entrypoint": ["/usr/bin/docker-entrypoint.sh"],
    "Cmd": ["minio"],
    "Env": ["MC_CONFIG_DIR=/tmp/.mc"],
    "ExposedPorts": {"9000/tcp": {}},
    "Volumes": {"/data": {}},
}


def install(layer, version):
    layer.add_conda_package(f"minio-server={version}", ["bin/minio"])
    layer.add_conda_package("minio-client", ["bin/mc"])


def images(version):
    return [Image(f"minio/minio:{version}", version, SETTINGS, build_layers(install, version))]
