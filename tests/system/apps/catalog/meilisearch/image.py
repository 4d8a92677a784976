"""conda-forge's Meilisearch as `getmeili/meilisearch`."""

from tests.system.apps.layer import CONDA_PREFIX, Image, build_layers

SETTINGS = {
    "WorkingDir": "/meili_data",
    "Cmd": ["/bin/meilisearch"],
    "Env": ["MEILI_HTTP_ADDR=0.0.0.0:7700", "MEILI_SERVER_PROVIDER=docker"],
    "ExposedPorts": {"7700/tcp": {}},
}


def install(layer, version):
    layer.add_conda_package(f"meilisearch={version}", ["bin/meilisearch"])
    layer.add_link("/usr/bin/meilisearch", f"{CONDA_PREFIX}/bin/meilisearch")
    layer.add_directories("/meili_data")
    layer.add_curl()


def images(version):
    return [Image(f"getmeili/meilisearch:v{version}", version, SETTINGS, build_layers(install, version))]
