# Install the packages in "$@". Nothing is removed, and needrestart restarts no service, such as Docker.
set -e
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
unfinished=/var/cache/orca-packages

# A new server often updates itself at first. apt has three locks, and by itself can wait for only one of them.
patiently() {
  for _ in $(seq 180); do
    output=$("$@" 2>&1) && return
    case $output in *'Could not get lock'* | *'locked by another process'*) sleep 5 ;; *) break ;; esac
  done
  echo "$output"
  return 1
}

# An earlier run carries on after its connection is lost.
exec 9>/run/orca-packages.lock
flock 9
{
  if [ -e $unfinished ]; then
    patiently dpkg --configure --pending --force-confold || true # apt repairs or reports the rest
  fi
  echo "$@" >$unfinished
  sync $unfinished
  patiently apt-get update -q || true # the lists may be recent enough
  patiently apt-get install -q -y --fix-broken --no-remove --no-upgrade --no-install-recommends \
    -o DPkg::Options::=--force-confold "$@"
  rm $unfinished
} 9>&-
