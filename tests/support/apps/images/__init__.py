"""Build and cache stand-ins for the reference apps' public images, from Debian's and PyPI's packages."""

import fcntl
import hashlib
import shutil
from pathlib import Path

from tests.support.hosts.image_layers import (
    ISOLATED,
    PIP_FOR_IMAGES,
    SITE_PACKAGES,
    UNUSED,
    bootstrap,
    image_layers,
    install_wheels,
    pack,
    run,
)
from tests.support.hosts.registry import PATH
from tests.support.paths import CACHE
from tests.support.scratch import scratch_directory

RECIPE = Path(__file__).parent
DJANGO_REQUIREMENTS = RECIPE.parent / "docs" / "requirements.txt"
ISSO = "isso==0.14.0"
ISSO_WHEELS = ("bleach<7", "html5lib<2", "mistune<4", "setuptools<80")
"""Its dependencies that the base layer lacks, except for an optional renderer that has no wheel."""
NOT_IN_LAMP = (
    "recipe", "usr/share/wordpress", "usr/share/nodejs", "usr/lib/python3*", "usr/bin/python3*", "usr/bin/aria_*",
    "usr/bin/myisam*", "usr/bin/mariadb-slap", "usr/bin/mariadb-binlog", "usr/bin/mariadb-show", "usr/bin/mariadb-conv",
    "usr/bin/mariadb-import", "usr/bin/mariadb-plugin", "usr/bin/mariadb-tzinfo*", "usr/bin/mariadb-waitpid",
    "usr/src/wordpress/wp-includes/js/dist", "etc/hosts", "etc/resolv.conf",
)  # fmt: skip
IMAGES = {
    "wordpress:6": {
        "Entrypoint": ["wordpress-entrypoint"],
        "Cmd": ["apache2", "-DFOREGROUND"],
        "Env": [PATH, "PHP_INI_SCAN_DIR=:/usr/local/etc/php/conf.d"],
        "WorkingDir": "/var/www/html",
        "ExposedPorts": {"80/tcp": {}},
        "Volumes": {"/var/www/html": {}},
        "StopSignal": "SIGWINCH",
    },
    "mariadb:10": {
        "Entrypoint": ["mariadb-entrypoint"],
        "Cmd": ["mariadbd"],
        "Env": [PATH],
        "ExposedPorts": {"3306/tcp": {}},
        "Volumes": {"/var/lib/mysql": {}},
    },
    "django:5.2": {"Cmd": ["python3"], "Env": [PATH]},
    "isso:0.14": {
        "Cmd": ["gunicorn", "--bind", "0.0.0.0:8080", "--preload", "isso.run"],
        "Env": [PATH, "ISSO_SETTINGS=/config/isso.cfg"],
        "ExposedPorts": {"8080/tcp": {}},
        "Volumes": {"/db": {}},
    },
}


def push_app_images(registry):
    for image in IMAGES:
        push_app_image(registry, image)


def push_app_image(registry, image, name="", **settings):
    """Serve `image` from the registry, optionally under another `name` and with other `settings`."""
    layers = app_layers()
    program = image.partition(":")[0]
    paths = [image_layers()[0], layers[program]] if program in layers else [layers["lamp"]]
    registry.push_layers(name or image, IMAGES[image] | settings, [path.read_bytes() for path in paths])


def app_layers():
    """Return the paths of the layers by name. They are rebuilt when this directory or the requirements change."""
    CACHE.mkdir(parents=True, exist_ok=True)
    sources = [*sorted(path for path in RECIPE.iterdir() if path.is_file()), DJANGO_REQUIREMENTS]
    recipe = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()[:16]
    layers = {name: CACHE / f"{name}-{recipe}.tar.gz" for name in ("lamp", "isso", "django")}
    with (CACHE / "apps-lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not all(layer.exists() for layer in layers.values()):
            with scratch_directory() as scratch:
                _build_django(scratch / "django", layers["django"])
                _build_lamp(scratch / "debian", layers["lamp"])
                _build_isso(scratch / "debian", layers["isso"])
    return layers


def _build_lamp(root, layer):
    bootstrap(root, "ca-certificates")
    shutil.copy("/etc/hosts", root / "etc")
    shutil.copytree(RECIPE, root / "recipe")
    run(*ISOLATED, f"--root={root}", "sh", "-e", "/recipe/install")
    pack(root, ["."], UNUSED + NOT_IN_LAMP, layer)


def _build_isso(root, layer):
    install_wheels(root, *ISSO_WHEELS)
    run(*PIP_FOR_IMAGES, "install", "--target", root / SITE_PACKAGES, "--no-deps", ISSO)
    pack(root, [SITE_PACKAGES, "usr/bin/sqlite3"], (), layer)


def _build_django(root, layer):
    install_wheels(root, "-r", DJANGO_REQUIREMENTS)
    for translation in list(root.glob(f"{SITE_PACKAGES}/django/**/locale/*")):
        if translation.is_dir() and translation.name != "en":
            shutil.rmtree(translation)
    run("/usr/bin/python3", "-m", "compileall", "-q", root / SITE_PACKAGES)
    pack(root, [SITE_PACKAGES], (), layer)
