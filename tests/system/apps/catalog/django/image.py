"""The image on which the reference apps' Django project is built. Every test registry has Postgres and Redis."""

from tests.support.apps.images import IMAGES, app_layers
from tests.support.hosts.image_layers import image_layers
from tests.system.apps.layer import Image


def images(version):
    name = f"django:{version}"
    return [Image(name, version, IMAGES[name], [image_layers()[0], app_layers()["django"]])]
