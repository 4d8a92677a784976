"""conda-forge's MongoDB as `mongo`. It has no shell, and so cannot create a first user."""

from tests.system.apps.layer import Image, build_layers

UID = 999
SETTINGS = {
    "Entrypoint": ["docker-entrypoint.sh"],
    "Cmd": ["mongod"],
    "Env": ["HOME=/data/db"],
    "ExposedPorts": {"27017/tcp": {}},
    "Volumes": {"/data/db": {}, "/data/configdb": {}},
}


def install(layer, version):
    layer.add_conda_package(f"mongodb={version}", ["bin/mongod"])
    layer.add_user("mongodb", UID, "/data/db")
    layer.add_directories("/data/db", "/data/configdb", uid=UID)


def images(version):
    return [Image(f"mongo:{version}", version, SETTINGS, build_layers(install, version))]
