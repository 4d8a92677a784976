"""conda-forge's Gitea with Debian's git as the rootless `gitea/gitea`."""

from tests.system.apps.layer import CONDA_PREFIX, Image, build_layers

UID = 1000
SETTINGS = {
    "User": f"{UID}:{UID}",
    "WorkingDir": "/var/lib/gitea",
    "Entrypoint": ["/usr/local/bin/docker-entrypoint.sh"],
    "Env": [
        "GITEA_WORK_DIR=/var/lib/gitea",
        "GITEA_CUSTOM=/var/lib/gitea/custom",
        "GITEA_TEMP=/tmp/gitea",
        "TMPDIR=/tmp/gitea",
        "GITEA_APP_INI=/etc/gitea/app.ini",
        "HOME=/var/lib/gitea/git",
    ],
    "ExposedPorts": {"2222/tcp": {}, "3000/tcp": {}},
    "Volumes": {"/var/lib/gitea": {}, "/etc/gitea": {}},
}


def install(layer, version):
    layer.add_conda_package(f"gitea={version}", ["bin/gitea"])
    layer.add_link("/app/gitea/gitea", f"{CONDA_PREFIX}/bin/gitea")
    layer.add_debian_packages(["git"], ["/usr/bin/git", "/usr/lib/git-core/git", "/usr/share/git-core/templates"])
    for command in ("git-receive-pack", "git-upload-pack", "git-upload-archive"):
        layer.add_link(f"/usr/bin/{command}", "git")
    layer.add_user("git", UID, "/var/lib/gitea/git")
    layer.add_directories("/var/lib/gitea", "/etc/gitea", uid=UID)
    layer.add_curl()


def images(version):
    return [Image(f"gitea/gitea:{version}-rootless", version, SETTINGS, build_layers(install, version))]
