"""The reference apps' images of WordPress and MariaDB."""

from tests.support.apps.images import IMAGES, app_layers
from tests.system.apps.layer import Image, build_layers


def install(layer, version):
    """The layer has only the files of `rootfs/`."""


def images(version):
    lamp = app_layers()["lamp"]
    _, health_check = build_layers(install, version)
    return [
        Image(f"wordpress:{version}", version, IMAGES["wordpress:6"], [lamp]),
        Image("mariadb:10.11", "10.11", IMAGES["mariadb:10"], [lamp, health_check]),
    ]
