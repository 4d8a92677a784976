# shellcheck shell=bash
# The entrypoint of a member of a replicated database; its arguments are the server's options.
# It runs one process at a time, as the daemon requests (see protocol.py), and never queries its server.
# It follows jobs.sh in one script, from which comment lines are removed. Both need only Bash and BusyBox's tools.

run=/dev/shm/orca
role=orca_$ORCA_POSTGRES_GROUP
password=$ORCA_POSTGRES_PASSWORD
# Copies between members include this file, so each member has its own name for it.
state=$PGDATA/orca-$ORCA_POSTGRES_GROUP-$ORCA_NODE
stage=$PGDATA/pgsql_tmp.orca
options=("$@")
managed='^[[:space:]]*(synchronous_standby_names|primary_conninfo|primary_slot_name|recovery_min_apply_delay)[[:space:]=]'

# Do what the image's entrypoint does as root, which the later call of it cannot.
drop_privileges() {
  local name file
  for name in POSTGRES_PASSWORD POSTGRES_USER POSTGRES_DB POSTGRES_INITDB_ARGS; do
    file=${name}_FILE
    [[ ${!file} && ! ${!name} ]] && export "$name=$(<"${!file}")" && unset "$file"
  done
  for file in "$PGDATA" /var/run/postgresql ${POSTGRES_INITDB_WALDIR:+"$POSTGRES_INITDB_WALDIR"}; do
    mkdir -p "$file" && find "$file" ! -user postgres -exec chown -h postgres {} +
  done
  exec "$(command -v gosu su-exec | head -n 1)" postgres bash -c "$BASH_EXECUTION_STRING" "$0" "$@"
}

check_image() {
  local target directory=$PGDATA
  if ! [[ $PGDATA && $(postgres -V) =~ \ ([0-9]+) ]]; then
    refusal='the image is not the official Postgres image, nor built from it'
    return
  fi
  major=${BASH_REMATCH[1]}
  while [[ ! -d $directory ]]; do directory=$(dirname "$directory"); done
  while read -r target; do
    [[ $(realpath "$directory")/ == "$(realpath "$target")"/* ]] && return
  done <<<"$ORCA_POSTGRES_VOLUMES"
  refusal="the data directory $PGDATA is not on a volume; mount the volume there"
}

# The stored state

load() {
  copy='' version=0 timeline=0
  [[ -f $state ]] && IFS='|' read -r copy version timeline <"$state"
}

# The file has a fixed size within one sector, so it can be overwritten in place on a full disk.
store() { # COPY VERSION TIMELINE
  local content
  printf -v content '%-64s' "$1|$2|$3"$'\n'
  if echo -n "$content" >"$state.new" && sync "$state.new"; then
    mv "$state.new" "$state" && sync "$PGDATA"
  else
    rm -f "$state.new"
    [[ -f $state ]] && echo -n "$content" 1<>"$state" && sync "$state"
  fi
}

# Settings

option() { # NAME DEFAULT: the value on the command line
  local word value=$2
  for word in "${options[@]}"; do
    [[ $word =~ ^(--|-c\ *)?${1//_/[-_]}=(.*) ]] && value=${BASH_REMATCH[2]}
  done
  echo "$value"
}

setting() { postgres -C "$1" "${options[@]}"; }

control() { LC_ALL=C pg_controldata | sed -n "s/^$1: *//p"; }

upstream_info() {
  echo "host=$upstream port=$port user=$role connect_timeout=5 tcp_user_timeout=15000" \
    "keepalives_idle=5 keepalives_interval=2"
}

write_settings() {
  local range automatic=$PGDATA/postgresql.auto.conf
  {
    echo "wal_keep_size = '1GB'"
    echo "include '$(option config_file "$PGDATA/postgresql.conf")'"
    echo "orca.epoch = '$epoch'"
    echo "synchronous_standby_names = '${names:+ANY 1 ($names)}'"
    echo "primary_slot_name = ''"
    echo "recovery_min_apply_delay = 0"
    echo "primary_conninfo = '${upstream:+$(upstream_info) passfile=$run/pgpass application_name=orca_${epoch}_$copy \
options=-cwal_sender_timeout=10s}'"
    ((is_primary)) || printf '%s\n' "wal_receiver_timeout = '10s'" "wal_retrieve_retry_interval = '1s'"
  } >"$run/new" && mv "$run/new" "$run/postgresql.conf" || return
  {
    echo "local all,replication $role scram-sha-256"
    echo "host all,replication $role all scram-sha-256"
    # The daemon lists a superuser there only while it repairs its role.
    echo "local all @trusted trust"
    # All but loopback: a client whose host has a stale view must not read from a standby.
    ((is_primary)) || for range in {0.0.0.0/2,64.0.0.0/3,96.0.0.0/4,112.0.0.0/5,120.0.0.0/6} \
      {124.0.0.0/7,126.0.0.0/8,128.0.0.0/1,2000::/3,8000::/1}; do
      echo "host all all $range reject"
    done
    cat "$hba"
  } >"$run/new" && mv "$run/new" "$run/pg_hba.conf" || return
  if grep -Eqis "$managed" "$automatic"; then
    grep -Eiv "$managed" "$automatic" >"$automatic.orca"
    (($? < 2)) && sync "$automatic.orca" && mv "$automatic.orca" "$automatic"
  fi
}

# Set `arguments` to the server's options.
prepare_server() {
  local pair name needed
  port=$(setting port) && hba=$(setting hba_file) && write_settings || return
  arguments=(
    -c synchronous_commit=on "${options[@]}" -c "config_file=$run/postgresql.conf" -c "hba_file=$run/pg_hba.conf"
    -c "unix_socket_directories=$(setting unix_socket_directories | sed 's/.$/&,/')$run"
    -c hot_standby=on -c wal_log_hints=on -c fsync=on -c full_page_writes=on -c recovery_target_timeline=latest
  )
  has_raised_limits=0
  # A standby refuses to start with lower limits than its primary had.
  [[ -f $PGDATA/standby.signal ]] && for pair in max_connections max_worker_processes max_wal_senders \
    max_prepared_xacts:max_prepared_transactions max_locks_per_xact:max_locks_per_transaction; do
    name=${pair#*:} needed=$(control "${pair%:*} setting")
    ((needed > $(setting "$name"))) && arguments+=(-c "$name=$needed") && has_raised_limits=1
  done
  rm -rf "$PGDATA/postmaster.pid" "$stage" "$run"/.s.PGSQL.*
}

server_status() { # PID: what that server wrote to its PID file
  local lines
  mapfile -t lines 2>/dev/null <"$PGDATA/postmaster.pid" && [[ ${lines[0]} == "$1" ]] && echo "${lines[7]// /}"
}

reload() {
  write_settings || return
  # The signal would kill a server that has not set up its handlers yet.
  while kill -0 "$child" 2>/dev/null && [[ ! $(server_status "$child") ]]; do sleep 0.05; done
  kill -HUP "$child"
}

# The one process

launch() { # COMMAND...: in its own process group
  set -m
  "$@" </dev/null 3>&- &
  child=$! running=$action is_stopping=0
  set +m
}

job() {
  "$action" 2>&1 | tee "$run/output" >&2
  return "${PIPESTATUS[0]}"
}

reap() {
  local code
  [[ $child ]] && ! kill -0 -- "-$child" 2>/dev/null || return 0
  wait "$child"
  code=$? child=''
  if ((is_stopping)); then
    :
  elif [[ $running == start ]]; then
    exit $((code ? code : 1))
  elif ((code)); then
    failure="$running failed: $({ grep -E 'ERROR:|FATAL:|error:' "$run/output" || grep -v LOG: "$run/output"; } | tail -n 3)"
  else
    failure=''
  fi
  running='' is_stopping=0
}

stop() {
  is_stopping=1
  if [[ $running == start ]]; then kill -INT "$child"; else kill -TERM -- "-$child"; fi
}

act() {
  local next_timeline=$new_timeline
  ((new_version >= version)) || return
  case $action in
    stop) [[ $child ]] && stop && return ;;
    kill) exit 137 ;;
  esac
  [[ $running == start || ! $running ]] || return
  [[ $action == clone || $action == rewind || $new_timeline == 0 ]] && next_timeline=$timeline
  if [[ $copy && "$version|$timeline" != "$new_version|$next_timeline" ]]; then
    store "$copy" "$new_version" "$next_timeline" || { failure="cannot write to $PGDATA; is the disk full?" && return; }
  fi
  if [[ $new_settings != "$settings" ]]; then
    IFS='|' read -r is_primary epoch names upstream <<<"$new_settings"
    settings=$new_settings
    [[ ! $running ]] || reload || exit
  fi
  case $running:$action in
    :start)
      failure=''
      prepare_server || exit
      launch postgres "${arguments[@]}"
      ;;
    :adopt | :clone | :rewind) launch job ;;
  esac
}

# The response

text() {
  local LC_ALL=C plain=${1//[\"\\]/\'}
  plain=${plain//[^ -~]/ }
  echo -n "\"${plain:0:400}\""
}

observe() {
  local data_major=0 is_standby_data=0 list=${names//,/\",\"}
  load
  [[ -s $PGDATA/PG_VERSION ]] && IFS=. read -r data_major _ <"$PGDATA/PG_VERSION"
  [[ -f $PGDATA/standby.signal ]] && is_standby_data=1
  echo -n "{${running:+\"running\":\"$running\",}"
  echo -n "\"is_stopping\":$is_stopping,\"has_raised_limits\":$has_raised_limits,\"major\":$major,"
  echo -n "\"data_major\":$data_major,\"copy\":\"$copy\",\"version\":$version,\"timeline\":$timeline,"
  echo -n "\"settings\":{\"is_primary\":$is_primary,\"epoch\":$epoch,\"names\":[${names:+\"$list\"}],"
  echo -n "\"upstream\":\"$upstream\"},\"is_standby_data\":$is_standby_data"
  echo -n ',"failure":' && text "$failure"
  echo -n ',"refusal":' && text "$refusal"
  echo '}'
}

((EUID)) || ! id postgres >/dev/null || drop_privileges "$@"
unset ORCA_POSTGRES_SUPERVISOR ORCA_POSTGRES_PASSWORD
child='' running='' is_stopping=0 has_raised_limits=0 failure='' refusal='' major=0
settings='' is_primary=0 epoch=0 names='' upstream='' port=$(option port "${PGPORT:-5432}")
mkdir -p "$PGDATA"
check_image
rm -rf "$run" && mkdir -m 700 "$run" && echo "$port" >"$run/port" && echo orca_nobody >"$run/trusted" || exit
# Not in primary_conninfo, which the server logs.
(umask 077 && echo "*:*:*:$role:$password" >"$run/pgpass") || exit
mkfifo "$run/requests" "$run/idle" && exec 3<>"$run/requests" || exit
trap '[[ $child ]] && stop && wait "$child"; exit 0' INT TERM
# Empty requests let the loop notice a server that has exited, also while the daemon is down.
while ! read -rt 0.5 <>"$run/idle"; do echo >&3; done &
while IFS='|' read -ru 3 session action new_version new_timeline new_settings; do
  reap
  [[ $session ]] || continue
  load
  [[ $action == observe ]] || act
  if [[ $running == start ]] && ((!is_stopping)); then
    [[ $hba -nt $run/pg_hba.conf || $PGDATA/postgresql.auto.conf -nt $run/pg_hba.conf ]] && reload
  fi
  observe 1<>"$run/session-$session"
done
