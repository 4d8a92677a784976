"""Run a command of this checkout on another kernel, in one QEMU guest with software emulation.

The guest boots in seconds because it has no system of its own. Its root is this machine's, shared read-only, with the
guest's changes kept in memory. It has no network. Its temporary directory is ext4 on a virtio disk.
"""

import fcntl
import hashlib
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

from tests.support.debian import apt_mirror
from tests.support.guest_image import run
from tests.support.guests import DIE_WITH_PARENT, EMULATOR
from tests.support.paths import CACHE, ROOT

KERNEL_PACKAGE = "linux-image-amd64"
"""The cloud kernel has no 9p."""
MODULES = ("virtio_pci", "virtio_blk", "9pnet_virtio", "9p", "overlay", "crc32c_generic", "ext4", "btrfs", "loop")
KERNEL_OPTIONS = "loglevel=5 mitigations=off nokaslr norandmaps panic=-1"
ARM_EMULATOR = (
    *("qemu-system-aarch64", "-machine", "virt", "-accel", "tcg", "-cpu", "neoverse-n1", "-smp", "1", "-m", "2048"),
    *("-nodefaults", "-display", "none", "-serial", "stdio", "-device", "virtio-rng-pci"),
)
ARM_PACKAGES = (
    *("linux-image-arm64-16k", "busybox-static", "base-files", "bash", "dash", "coreutils", "diffutils", "findutils"),
    *("grep", "sed", "util-linux", "mount", "btrfs-progs", "e2fsprogs", "rsync", "acl", "procps"),
)
SPARE_DISKS = ("/dev/vdb", "/dev/vdc")
"""Empty virtio disks, which the command finds in the variable ORCA_TEST_DISKS."""
INIT = """#!/busybox sh
set -e
/busybox mkdir -p /bin /dev /proc /changes /new
/busybox --install -s /bin
mount -t devtmpfs dev /dev
mount -t proc proc /proc
modprobe -a {modules} || true  # some kernels have some of them built in

for layer in {layers}; do
  mkdir "$layer"
  mount -t 9p -o ro,trans=virtio,version=9p2000.L,cache=loose,msize=512000 "$layer" "$layer"
done
mount -t tmpfs changes /changes
mkdir /changes/upper /changes/work
mount -t overlay -o lowerdir={lower},upperdir=/changes/upper,workdir=/changes/work root /new
mkdir -p /new/scratch
mount -t ext4 -o noinit_itable /dev/vda /new/scratch
mount -t sysfs sys /new/sys
mount --move /proc /new/proc
mount --move /dev /new/dev
cp /busybox /command /new/scratch/
exec switch_root /new /bin/sh /scratch/command
"""
COMMAND = """cd {directory}
env -i {environment} {command} </dev/null
echo "exit code $?"
/scratch/busybox poweroff -f
"""


class Machine(NamedTuple):
    """A guest. `boot` has its kernel and initrd. `layers` form its root, and an earlier one hides a later one."""

    emulator: tuple[str, ...]
    console: str
    boot: Path
    layers: tuple[Path, ...] = (Path("/"),)


def debian_12():
    """Return a guest with the newest Linux 6.1 that apt knows. ORCA_GUEST_KERNEL names another package."""
    package = os.environ.get("ORCA_GUEST_KERNEL")
    if not package:
        found = re.search(r"linux-image-6\.1\.\S+", run("apt-cache", "depends", KERNEL_PACKAGE))
        assert found, "apt does not offer Linux 6.1: use Debian 12, and run `apt-get update`"
        package = found[0]

    def extract(files):
        run("apt-get", "download", package, "busybox-static", cwd=files.parent)
        for archive in files.parent.glob("*.deb"):
            run("dpkg-deb", "--extract", archive, files)

    return Machine(EMULATOR, "ttyS0", _cached_system(package, extract))


def arm_with_16k_pages():
    """Return an arm64 guest with Debian 13's kernel for 16K pages. Its programs hide this machine's."""

    def extract(files):
        options = ("--variant=extract", "--architectures=arm64", '--aptopt=Acquire::Check-Valid-Until "false"')
        run("mmdebstrap", *options, f"--include={','.join(ARM_PACKAGES)}", "trixie", files, apt_mirror())

    system = _cached_system("arm64-16k", extract)
    return Machine(ARM_EMULATOR, "ttyAMA0", system, (system / "files", Path("/")))


def run_in_guest(machine, *command, timeout_s):
    """Run a command that must succeed in the checkout, and return the console's output."""
    assert shutil.which(machine.emulator[0]), "this test needs QEMU: apt-get install qemu-system-x86 qemu-system-arm"
    with tempfile.TemporaryDirectory(prefix="orca-guests-") as name:
        directory = Path(name)
        qemu = [
            *machine.emulator,
            "-no-reboot",
            *("-kernel", machine.boot / "kernel", "-append", f"console={machine.console} {KERNEL_OPTIONS}"),
            *("-initrd", _initrd(machine, command, directory)),
        ]
        for tag, path in zip(_layer_tags(machine), machine.layers, strict=True):
            qemu += ("-virtfs", f"local,path={path},mount_tag={tag},security_model=none,readonly=on,multidevs=remap")

        run("mkfs.ext4", "-q", "-E", "lazy_journal_init=1", directory / "vda", "32G")
        run("truncate", "--size", "2G", *(directory / Path(disk).name for disk in SPARE_DISKS))
        for disk in sorted(directory.glob("vd?")):
            qemu += ("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe")

        console = directory / "console"
        with console.open("wb") as log:
            limited = (*DIE_WITH_PARENT, "timeout", "--foreground", str(timeout_s), *DIE_WITH_PARENT, *qemu)
            subprocess.run(limited, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=False)
        output = console.read_text(errors="replace")

    assert re.search(r"^exit code 0$", output, re.MULTILINE), output
    return output


def _layer_tags(machine):
    return [f"layer{number}" for number in range(len(machine.layers))]


def _initrd(machine, command, directory):
    environment = {
        "HOME": Path.home(),
        "LANG": "C.UTF-8",
        "ORCA_IS_EMULATED": "1",
        "ORCA_TEST_DISKS": " ".join(SPARE_DISKS),
        "PATH": "/usr/sbin:/usr/bin",
        "TMPDIR": "/scratch",
    }
    script = COMMAND.format(
        directory=shlex.quote(str(ROOT)),
        environment=shlex.join(f"{name}={value}" for name, value in environment.items()),
        command=shlex.join(map(str, command)),
    )

    root = shutil.copytree(machine.boot / "initrd", directory / "initrd")
    (root / "command").write_text(script)
    tags = _layer_tags(machine)
    (root / "init").write_text(INIT.format(modules=" ".join(MODULES), layers=" ".join(tags), lower=":".join(tags)))
    (root / "init").chmod(0o755)
    run("sh", "-ec", "find . | busybox cpio -o -H newc >../initrd.cpio", cwd=root)
    return directory / "initrd.cpio"


def _cached_system(name, extract):
    """Return a directory with the `files` that `extract` unpacks, and a kernel and an initrd made from them."""
    cached = CACHE / f"{name}-{hashlib.sha256(repr((MODULES, ARM_PACKAGES)).encode()).hexdigest()[:16]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "guest.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not cached.exists():
            with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
                draft = Path(scratch, "system")
                draft.mkdir()
                extract(draft / "files")
                _add_boot_files(draft / "files", draft)
                draft.rename(cached)
    return cached


def _add_boot_files(files, result):
    run("install", "-D", files / "bin/busybox", result / "initrd/busybox")
    shutil.copy(next(files.glob("boot/vmlinuz-*")), result / "kernel")

    # Each line of modules.dep has a module and all that it depends on.
    (modules,) = files.glob("lib/modules/*")
    run("busybox", "depmod", "-b", files, modules.name)
    needed = {"modules.dep"}
    for line in (modules / "modules.dep").read_text().splitlines():
        module, _, dependencies = line.partition(":")
        if Path(module).name.partition(".")[0] in MODULES:
            needed.update((module, *dependencies.split()))
    for name in needed:
        run("install", "-D", modules / name, result / "initrd" / modules.relative_to(files) / name)
