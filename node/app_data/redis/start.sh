#!/bin/sh
# Runs its arguments, which start Redis or Valkey, with an append-only file (AOF).
#
# With `appendonly yes`, the server ignores its dump. It would start empty if it has no AOF, and with old data if it
# has run without one in the meantime. A dump is a valid beginning of an AOF, so in both cases this copies the dump.
set -u
settings=$ORCA_REDIS_SETTINGS
since=$ORCA_REDIS_SINCE
fails_over=$ORCA_REDIS_FAILS_OVER
unset ORCA_REDIS_START ORCA_REDIS_SETTINGS ORCA_REDIS_SINCE ORCA_REDIS_FAILS_OVER

directory=.
dump=dump.rdb
aof=appendonly.aof
aof_directory=appendonlydir
save=default
appendonly=no
appendfsync=everysec
marker=.orca-append-only
carriage_return=$(printf '\r')

fail() {
  echo "orca: cannot turn on the append-only file: $1. No data was deleted." >&2
  echo "orca: let the container's user read the configuration and write to the data directory." >&2
  exit 1
}

lower_case() { printf %s "$1" | tr '[:upper:]' '[:lower:]'; }

# Reads settings in the format of redis.conf from the standard input.
read_settings() {
  while read -r name value || [ -n "$name" ]; do
    case $name in '' | '#'*) continue ;; *[A-Z]*) name=$(lower_case "$name") ;; esac
    value=${value%"$carriage_return"}
    value=${value#[\"\']}
    value=${value%[\"\']}
    case $name in
      dir) directory=$value ;;
      dbfilename) dump=$value ;;
      appendfilename) aof=$value ;;
      appenddirname) aof_directory=$value ;;
      save) save=$value ;;
      appendonly) appendonly=$(lower_case "$value") ;;
      appendfsync) appendfsync=$(lower_case "$value") ;;
      include) read_files "$value" ;;
    esac
  done
}

# Reads one file, or all that match a pattern. The server reports a missing file itself.
read_files() {
  # shellcheck disable=SC2086 # the shell expands the pattern
  [ -e "$1" ] || set -- $1
  for file; do
    [ -f "$file" ] || continue
    [ -r "$file" ] || fail "$file cannot be read"
    read_settings <"$file"
  done
}

has_aof() { [ -e "$aof" ] || [ -e "$aof_directory/$aof.manifest" ]; }

# Prints when the server began to write the dump, from the field "ctime" in its header. The file's own time is that
# of the end, and the dump lacks what was written in between.
dump_time() {
  header=$(od -An -v -tx1 -N256 "$dump" | tr -d ' \n')
  seconds=$(echo "$header" | sed -n 's/.*056374696d65c2\(..\)\(..\)\(..\)\(..\).*/0x\4\3\2\1/p')
  echo $((${seconds:-$(stat -c %Y "$dump")}))
}

is_aof_outdated() {
  # Clocks decide only if the server may have run without this script. A takeover must not depend on them.
  if [ -s "$marker" ] && [ "$(cat "$marker")" -ge "$since" ]; then
    return 1
  fi
  aof_time=$(stat -c %Y "$aof" "$aof_directory/$aof".* 2>/dev/null | sort -n | tail -n 1)
  [ "$(dump_time)" -gt "$aof_time" ]
}

prepare_files() {
  cd "$directory" || fail "$directory cannot be opened"
  if [ -e "$aof_directory" ] && [ ! -r "$aof_directory" ]; then
    fail "$aof_directory cannot be read"
  fi

  if [ -s "$dump" ] && has_aof && is_aof_outdated; then
    aside=$(mktemp -d outdated-aof.XXXXXX) || fail "$PWD cannot be written"
    for file in "$aof" "$aof_directory"; do
      [ ! -e "$file" ] || mv "$file" "$aside" || fail "$file cannot be moved"
    done
    echo "orca: the dump is newer than the append-only file, which is set aside in $PWD/$aside"
  fi

  if [ -s "$dump" ] && ! has_aof; then
    # The copy gets its name only when it is complete.
    cp -p "$dump" "$aof.new" || fail "$dump cannot be copied"
    sync "$aof.new" || fail "$aof.new cannot be synced"
    mv "$aof.new" "$aof" || fail "$aof cannot be created"
  fi

  # Without the marker, the next start only compares the times again.
  if [ ! -s "$marker" ] || [ "$(cat "$marker")" -lt "$since" ]; then
    echo "$since" >"$marker" || true
  fi
}

read_settings <<END
$settings
END

if [ "$appendonly" != yes ]; then
  if [ -z "$save" ]; then
    exec "$@" # it is configured not to persist
  fi
  (prepare_files) || exit
  set -- "$@" --appendonly yes
fi

# With `everysec`, the server replies before it writes while a sync is running. Snapshots sync the file instead.
if [ "$fails_over" = yes ] && [ "$appendfsync" = everysec ]; then
  set -- "$@" --appendfsync no
fi
exec "$@"
