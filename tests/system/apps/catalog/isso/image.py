"""The reference apps' image of Isso."""

from tests.support.apps.images import IMAGES, ISSO, app_layers
from tests.support.hosts.image_layers import image_layers
from tests.system.apps.layer import Image


def images(version):
    assert f"isso=={version}" == ISSO
    layers = [image_layers()[0], app_layers()["isso"]]
    return [Image(f"isso:{version}", version, IMAGES["isso:0.14"], layers)]
