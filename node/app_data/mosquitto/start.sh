#!/bin/sh
# Runs its arguments, which start Mosquitto, with a configuration that saves after each change.
#
# Mosquitto takes these settings only from a file, and the user's own must not be changed. /dev/shm can be written in
# every container, and is gone when it stops.
set -u
unset ORCA_MOSQUITTO_START
directory=${ORCA_MOSQUITTO_DIRECTORY:-/dev/shm/orca-mosquitto}

write_configuration() (
  umask 022 # the server reads it again after it has given up root
  rm -rf "$directory" && mkdir -p "$directory/own" || exit
  if grep -q '^[[:space:]]*include_dir[[:space:]]' "$1"; then
    cat "$1" || exit # only the main file may include others
  else
    # A link lets a reload find the user's later changes.
    case $1 in /*) own=$1 ;; *) own=$PWD/$1 ;; esac
    ln -s "$own" "$directory/own/mosquitto.conf" || exit
    echo "include_dir $directory/own"
  fi >"$directory/mosquitto.conf"
  printf '\nautosave_on_changes true\nautosave_interval 1\n' >>"$directory/mosquitto.conf"
)

previous=
is_server=
for word; do
  shift
  # The server reports a missing file itself.
  if [ -n "$is_server" ] && { [ "$previous" = -c ] || [ "$previous" = --config-file ]; } && [ -r "$word" ]; then
    if ! write_configuration "$word"; then
      echo "orca: cannot make Mosquitto save each change; let the container write to $directory" >&2
      exit 1
    fi
    word=$directory/mosquitto.conf
  fi
  [ "${word##*/}" != mosquitto ] || is_server=yes
  previous=$word
  set -- "$@" "$word"
done
exec "$@"
