# Install the packages in "$@". Nothing is removed, and needrestart restarts no service, such as Docker.
set -e
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
unfinished=/var/cache/orca-packages

# An earlier run carries on after its connection is lost.
exec 9>/run/orca-packages.lock
flock 9
{
  if [ -e $unfinished ]; then
    dpkg --configure --pending --force-confold || true # apt repairs or reports the rest
  fi
  echo "$@" >$unfinished
  sync $unfinished
  # A new server often updates itself at first, and apt does not wait for the lock on its lists.
  for _ in $(seq 60); do
    output=$(apt-get update -q 2>&1) && break
    case $output in *'Could not get lock'*) sleep 5 ;; *) break ;; esac
  done
  echo "$output"
  apt-get install -q -y --fix-broken --no-remove --no-upgrade --no-install-recommends \
    -o DPkg::Lock::Timeout=600 -o DPkg::Options::=--force-confold "$@"
  rm $unfinished
} 9>&-
