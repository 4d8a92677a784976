"""The reference apps' images of WordPress and MariaDB."""

from tests.support.apps.images import IMAGES, app_layers
from tests.system.apps.layer import Image


def images(version):
    layers = [app_layers()["lamp"]]
    return [
        Image(f"wordpress:{version}", version, IMAGES["wordpress:6"], layers),
        Image("mariadb:10.11", "10.11", IMAGES["mariadb:10"], layers),
    ]
