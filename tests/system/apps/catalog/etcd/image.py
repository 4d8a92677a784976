"""Debian's etcd as `coreos/etcd`. The name lacks its registry, because the hosts' mirror serves only Docker Hub."""

from tests.system.apps.layer import Image, build_layers

SETTINGS = {
    "Cmd": ["/usr/local/bin/etcd"],
    "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
}


def install(layer, version):
    packages = [f"etcd-server={version}-*", f"etcd-client={version}-*"]
    layer.add_debian_packages(packages, ["/usr/bin/etcd", "/usr/bin/etcdctl"])
    layer.add_link("/usr/local/bin/etcd", "/usr/bin/etcd")


def images(version):
    return [Image(f"coreos/etcd:v{version}", version, SETTINGS, build_layers(install, version))]
