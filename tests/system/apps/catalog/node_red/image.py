"""npm's Node-RED on conda-forge's Node.js as `nodered/node-red`."""

from tests.system.apps.layer import Image, build_layers

UID = 1000
HOME = "/usr/src/node-red"
SETTINGS = {
    "User": "node-red",
    "WorkingDir": HOME,
    "Entrypoint": ["./entrypoint.sh"],
    "Env": [f"NODE_PATH={HOME}/node_modules:/data/node_modules", "FLOWS=flows.json"],
    "ExposedPorts": {"1880/tcp": {}},
    "Healthcheck": {"Test": ["CMD-SHELL", "node /healthcheck.js"]},
}


def install(layer, version):
    layer.add_conda_package("nodejs=22", ["bin/node"])
    layer.add_npm_package(f"node-red@{version}", HOME)
    layer.remove(f"{HOME}/**/*.js.map", f"{HOME}/**/*.d.ts")
    layer.add_user("node-red", UID, HOME)
    layer.add_directories(HOME, "/data", uid=UID)


def images(version):
    return [Image(f"nodered/node-red:{version}", version, SETTINGS, build_layers(install, version))]
