# shellcheck shell=bash
# Runs the daemon's commands side by side in a member's container (see shell.py). Comment lines are removed.
# The daemon sends it with each session, so it must also work beside the supervisor of an earlier release.

run=/dev/shm/orca
role=orca_$ORCA_POSTGRES_GROUP
configuration=(postgresql.conf postgresql.auto.conf pg_hba.conf pg_ident.conf)

supervisor() { # REQUEST
  local line
  echo "$$|$1" >"$run/requests" && read -rt 120 -u 3 line && echo "$line"
}

# Print the names that the image gave the superuser and the database.
defaults() {
  local name file
  for name in POSTGRES_USER POSTGRES_DB; do
    file=${name}_FILE
    echo "${!name:-$(cat "${!file}" 2>/dev/null)}"
  done
}

# The server

read_pid_file() {
  local lines
  mapfile -t lines 2>/dev/null <"$PGDATA/postmaster.pid"
  pid=${lines[0]} port=${lines[3]} status=${lines[7]// /}
  [[ $port ]] || read -r port 2>/dev/null <"$run/port" || port=${PGPORT:-5432}
}

client() { # SECONDS PROGRAM ARGUMENT...
  read_pid_file
  env -i PATH="$PATH" PGPASSFILE="$run/pgpass" PGHOST="$run" PGPORT="$port" PGUSER="$role" timeout "$@"
}

sql() { # SECONDS CONNECTION STATEMENTS
  printf '%s\n' "$3" | client "$1" psql -XAtqw -v ON_ERROR_STOP=1 -d "$2" -f -
}

accepts_connections() { client "$1" pg_isready -q -t 0 -d "$2"; } # SECONDS CONNECTION

# Fail unless the server has finished starting, and then print the WAL file that it is replaying.
has_started() {
  read_pid_file
  [[ $status == ready ]] && return
  cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\0' '\n' | sed -n 's/.*startup [a-z ]* \([0-9A-F]\{24\}\).*/\1/p'
  return 1
}

reload() {
  read_pid_file
  [[ $status != ready ]] || kill -HUP "$pid"
}

trust() { # NAME...: let these roles connect through a Unix socket without a password, and no others
  local names
  names=$(printf '"%s"\n' orca_nobody "$@")
  [[ $names != "$(cat "$run/trusted" 2>/dev/null)" ]] || return 0
  echo "$names" >"$run/trusted.new" && mv "$run/trusted.new" "$run/trusted" && reload && sleep 0.1
}

# The files

# Print the free space, a digest of the configuration, and one word for each fact that holds.
inspect_files() { # MAY_WRITE
  cd "$PGDATA" || return
  stat -f -c '%a %S' .
  cat "${configuration[@]}" 2>/dev/null | sha256sum
  kill -0 "$(cat "$run/reserve")" && echo reserved
  compgen -G 'base/*/*_init' >/dev/null || compgen -G 'pg_tblspc/*/*/*/*_init' >/dev/null && echo unlogged
  if (($1)); then
    printf '%8192s' '' >pgsql_tmp.probe || echo unwritable
    rm -f pgsql_tmp.probe
  fi
} 2>/dev/null

# Hold disk space in a deleted file, which is in no copy and is freed when the container ends.
reserve() { # BYTES
  local file=$PGDATA/pgsql_tmp.reserve
  exec 4>"$file" && rm "$file" || return
  fallocate -l "$1" /proc/self/fd/4 || head -c "$1" /dev/zero >&4 || return
  sleep 2147483647 >/dev/null 2>&1 3>&- &
  echo $! >"$run/reserve"
}

release() { kill "$(<"$run/reserve")" && rm "$run/reserve"; }

write_configuration() { # NAME BASE64...
  local new=$PGDATA/pgsql_tmp.configuration
  while (($#)); do
    (umask 077 && printf '%s' "$2" | base64 -d >"$new") && sync "$new" || return
    if [[ $(sha256sum <"$new") == "$(sha256sum <"$PGDATA/$1")" ]]; then rm "$new"; else mv "$new" "$PGDATA/$1"; fi
    shift 2
  done
  reload
}

# Fail with code 1 unless the stopped server's WAL goes on to a position.
wal_reaches() { # TIMELINE LSN
  local start history pattern="checkpoint location: +([0-9A-F/]+).*checkpoint's TimeLineID: +([0-9]+)"
  [[ $(LC_ALL=C pg_controldata) =~ $pattern ]] || return 2
  start=${BASH_REMATCH[1]}
  ((BASH_REMATCH[2] > $1)) && return
  if ((BASH_REMATCH[2] < $1)); then
    printf -v history '%s/pg_wal/%08X.history' "$PGDATA" "$1"
    start=$(grep . "$history" | tail -n 1 | cut -f 2)
    [[ $start ]] || return 1
  fi
  (((16#${start%/*} << 32 | 16#${start#*/}) >= (16#${2%/*} << 32 | 16#${2#*/}))) && return
  pg_waldump --quiet --path "$PGDATA/pg_wal" --timeline "$1" --start "$start" --end "$2"
}

# Print the user's IDs unless it owns the data directory.
foreign_directory() { [[ -O $PGDATA ]] || echo "$(id -u):$(id -g)"; }

# The session

# Each record is short enough to be written at once.
serve() { # "ID COMMAND"
  local LC_ALL=C output code offset record id=${1%% *}
  output=$(eval "${1#* }" 2>&1)
  code=$?
  for ((offset = 0; offset < ${#output}; offset += 900)); do
    record=${output:offset:900}
    echo "$id +${record//$'\n'/$'\036'}"
  done
  echo "$id =$code"
}

((EUID)) || ! id postgres >/dev/null ||
  exec "$(command -v gosu su-exec | head -n 1)" postgres bash -c "$BASH_EXECUTION_STRING"
cd "$run" && [[ -p requests ]] && mkfifo "session-$$" && exec 3<>"session-$$" || exit
while IFS= read -rd '' request; do
  serve "$request" </dev/null &
done
rm "session-$$"
