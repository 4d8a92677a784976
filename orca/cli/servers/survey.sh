# Describe this host as KEY=VALUE lines, and change nothing. It follows the functions of orca/bundle/unpack.sh.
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

if platform=$(find_platform); then echo "platform=$platform"; else echo "platform_problem=$platform"; fi

# Until the client's release is on this host, any recent Python can examine it. The newest release comes first,
# because one that is in use is never deleted.
for python in $(ls -dt /opt/orca-releases/*/complete 2>/dev/null | sed 's|complete$|bin/python|') \
  /opt/orca/.venv/bin/python python3 python3.15 python3.14 python3.13 python3.12 python3.11; do
  if "$python" -I -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
    echo "python=$(command -v "$python")"
    break
  fi
done

releases=''
for marker in /opt/orca-releases/*/complete; do
  [ -e "$marker" ] && releases="$releases $(basename "${marker%/*}")"
done
echo "releases=$releases"
for path in /var/lib/orca/* /etc/systemd/system/orca.service; do
  [ -e "$path" ] && echo "has_node=yes"
done
for path in /var/cache/orca/models/*.gguf /opt/orca-releases/*/lib/*/site-packages/llama_cpp /opt/orca/.venv/lib/*/*/llama_cpp; do
  [ -e "$path" ] && echo "has_model=yes"
done

missing=''
[ -d /run/systemd/system ] || missing="$missing systemd"
[ -s /etc/ssl/certs/ca-certificates.crt ] || missing="$missing certificates"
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
