# Describe this host as KEY=VALUE lines, and change nothing. It may not have Python yet.
has() { command -v "$1" >/dev/null 2>&1; }

[ -r /etc/os-release ] && . /etc/os-release
echo "system=${ID:-$(uname -s)} ${VERSION_ID:-}"
echo "hostname=$(uname -n)"
echo "machine_id=$(cat /etc/machine-id 2>/dev/null)"
# Cloned machines share a machine ID, and containers a boot ID.
echo "instance=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
# A container reboots without a new boot ID, but its first process has a new start time.
echo "boot=$(cat /proc/sys/kernel/random/boot_id) $(sed 's/.*) //' /proc/1/stat | cut -d ' ' -f 20)"
echo "buildx=$(docker buildx version 2>/dev/null | grep buildx)"

# Prints "ready" if this Python can install Orca, and exits with 0 if it can at least run the steps of the setup.
python_check='
import importlib.util, os, shutil, sys, sysconfig
if sys.version_info < (3, 11):
    sys.exit(1)
is_released = sys.version_info.releaselevel == "final"  # the 3.11 of Ubuntu 22.04 is not
has_venv = importlib.util.find_spec("ensurepip") and importlib.util.find_spec("venv")
has_wheels = sys.version_info < (3, 15)
has_headers = os.path.exists(sysconfig.get_path("include") + "/Python.h")
can_compile = sys.version_info < (3, 16) and has_headers and shutil.which("cc") and shutil.which("patch")
if is_released and has_venv and (has_wheels or can_compile):
    print("ready")
'
python=''
verdict=''
for candidate in python3 python3.14 python3.13 python3.12 python3.11 python3.15 /opt/orca/.venv/bin/python; do
  verdict=$("$candidate" -I -c "$python_check" 2>/dev/null) || continue
  python=$(command -v "$candidate")
  [ "$verdict" = ready ] && break
done
echo "python=$python"

missing=''
[ -d /run/systemd/system ] || missing="$missing systemd"
[ "$verdict" = ready ] || missing="$missing python"
has dockerd || [ -S /var/run/docker.sock ] || [ -e /snap/bin/docker ] || missing="$missing docker"
for one in btrfs git ip iptables restic rsync wg; do
  has "$one" || missing="$missing $one"
done
[ -d /sys/module/wireguard ] || modprobe -n wireguard 2>/dev/null || has wireguard-go || missing="$missing wireguard"
grep -qw btrfs /proc/filesystems || modprobe -n btrfs 2>/dev/null || echo "kernel_lacks=btrfs"
echo "missing=$missing"
if [ -e /var/cache/orca-packages ] && [ -n "$(dpkg --audit)" ]; then
  echo "unfinished=$(cat /var/cache/orca-packages)"
fi
