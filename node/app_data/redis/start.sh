#!/bin/sh
# Runs its arguments, which start Redis or Valkey, with an append-only file (AOF).
#
# With `appendonly yes`, the server ignores its dump. It would start empty if it has no AOF, and with old data if it
# has run without one in the meantime. A dump is a valid beginning of an AOF, so in both cases this copies the dump.
set -u
settings=$ORCA_REDIS_SETTINGS
since=$ORCA_REDIS_SINCE
fails_over=$ORCA_REDIS_FAILS_OVER
launcher=$ORCA_REDIS_LAUNCHER # the quoted words before the server's own arguments
unset ORCA_REDIS_START ORCA_REDIS_SETTINGS ORCA_REDIS_SINCE ORCA_REDIS_FAILS_OVER ORCA_REDIS_LAUNCHER

directory=.
dump=dump.rdb
aof=appendonly.aof
aof_directory=appendonlydir
save=default
appendonly=no
appendfsync=everysec
io_threads=1
marker=.orca-append-only

fail() {
  echo "orca: cannot turn on the append-only file: $1. No data was deleted." >&2
  echo "orca: ${2:-let the user of the container read the configuration and write to the data directory}." >&2
  exit 1
}

lower_case() { printf %s "$1" | tr '[:upper:]' '[:lower:]'; }

# The server changes its directory as soon as it reads `dir`, so each later path is relative to that.
in_directory() {
  case $1 in
    /*) printf %s "$1" ;;
    *) printf %s "$directory/$1" ;;
  esac
}

# Reads settings in the format of redis.conf from the standard input.
read_settings() {
  while read -r name value || [ -n "$name" ]; do
    case $name in '' | '#'*) continue ;; *[A-Z]*) name=$(lower_case "$name") ;; esac
    value=${value%"${value##*[![:space:]]}"} # without the spaces and the carriage return at its end
    value=${value#[\"\']}
    value=${value%[\"\']}
    case $name in
      dir) directory=$(in_directory "$value") ;;
      dbfilename) dump=$value ;;
      appendfilename) aof=$value ;;
      appenddirname) aof_directory=$value ;;
      save) save=$value ;;
      appendonly) appendonly=$(lower_case "$value") ;;
      appendfsync) appendfsync=$(lower_case "$value") ;;
      io-threads) io_threads=$value ;;
      include) read_files "$(in_directory "$value")" ;;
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

# Valkey's entrypoint puts the words of this variable after all other arguments, so they have the last say.
has_extra_flags() {
  [ -n "${VALKEY_EXTRA_FLAGS:-}" ] || return
  eval "set -- $launcher"
  for word; do
    grep -qs VALKEY_EXTRA_FLAGS "$(command -v -- "$word")" && return
  done
  return 1
}

print_extra_flags() {
  for word in $VALKEY_EXTRA_FLAGS; do
    case $word in
      --*) printf '\n%s' "${word#--}" ;;
      *) printf ' %s' "$word" ;;
    esac
  done
}

# Redis 8's entrypoint gives the directory to its user only if that has nothing but *.rdb and appendonlydir. So the
# entrypoint runs once before this script adds its files, while an earlier marker has such a name.
let_entrypoint_set_owners() {
  [ "$(id -u)" = 0 ] || return 0
  [ ! -e "$marker" ] || mv "$marker" "$marker.rdb"
  eval "$launcher --version" >/dev/null 2>&1
  [ ! -e "$marker.rdb" ] || mv "$marker.rdb" "$marker"
}

# A setting that this script cannot see or read may point to such a dump. The server would then start empty.
refuse_unexplained_dump() {
  for file in ./*.rdb ./*/*.rdb ./*/*/*.rdb; do
    case ${file##*/} in temp-* | *.base.rdb) continue ;; esac
    if [ -s "$file" ]; then
      fail "there is no $PWD/$dump, but $file may have the server's data" \
        "name that file with --dir and --dbfilename in the command, or rename it if the server does not use it"
    fi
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

  if [ ! -s "$dump" ] && [ ! -e "$marker" ] && ! has_aof; then
    refuse_unexplained_dump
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
$(has_extra_flags && print_extra_flags)
END

added=
if [ "$appendonly" != yes ]; then
  if [ -z "$save" ]; then
    exec "$@" # it is configured not to persist
  fi
  let_entrypoint_set_owners
  (prepare_files) || exit
  added="--appendonly yes"
fi

# The server can reply before it writes: with `everysec` while a sync is running, and from its I/O threads at any time.
# It need not sync at all, because snapshots do that.
if [ "$fails_over" = yes ] && [ "$appendfsync" != always ]; then
  added="$added --appendfsync no"
  [ "$io_threads" = 1 ] || added="$added --io-threads 1"
fi

if has_extra_flags; then
  VALKEY_EXTRA_FLAGS="$VALKEY_EXTRA_FLAGS $added"
fi
# shellcheck disable=SC2086 # these are separate words
exec "$@" $added
