#!/bin/sh
# Orca with its own Python. The first run unpacks the archives that follow this script. Later runs only start it.
# The braces make the shell read the whole script first, so that one which is cut off does nothing.
{
  name=@NAME@
  module=orca
  [ "${0##*/}" = git-remote-orca ] && module=orca.cli.git_remote_helper
  system_store=${ORCA_RELEASES:-/opt/orca-releases}
  user_store=${ORCA_RELEASES:-${XDG_DATA_HOME:-$HOME/.local/share}/orca-releases}

  # Under sudo, $HOME may be another user's, whose files root must not run.
  # shellcheck disable=SC3067 # dash, bash and BusyBox have -O
  [ -O "$user_store/$name/complete" ] && exec "$user_store/$name/bin/python" -I -m $module "$@"
  [ -e "$system_store/$name/complete" ] && exec "$system_store/$name/bin/python" -I -m $module "$@"

  # @FUNCTIONS@

  # Each row has the platform that needs a part, its file name, the number of its first byte, and its size.
  rows='@ROWS@'

  # The parts of the other platforms are kept too, for the servers.
  install_release() {
    umask 022
    draft=''
    trap 'rm -rf "$draft"; exit 1' HUP INT TERM
    needed=''
    while read -r wanted_by file start size; do
      tail -c "+$start" "$0" 2>/dev/null | head -c "$size" 2>/dev/null | keep_part "$1" "$file" || return 1
      case $wanted_by in all | "$2") needed="$needed $file" ;; esac
    done <<END
$rows
END
    # shellcheck disable=SC2086 # the names have no spaces
    unpack_release "$1" "$name" $needed
  }

  if ! found=$(find_platform); then
    echo "error: $found" >&2
    exit 2
  fi
  case $rows in
    *"$found "*) ;;
    *) echo "error: $0 was built without $found" >&2 && exit 2 ;;
  esac
  chosen_store=$user_store
  [ "$(id -u)" = 0 ] && chosen_store=$system_store
  if ! reason=$(install_release "$chosen_store" "$found"); then
    echo "error: cannot unpack $0 into $chosen_store: $reason" >&2
    echo "hint: copy a damaged file again; otherwise free 600 MB there, or set \$ORCA_RELEASES to another directory" >&2
    exit 1
  fi
  "$chosen_store/$name/bin/python" -I -m orca.bundle.cleanup </dev/null
  exec "$chosen_store/$name/bin/python" -I -m $module "$@"
}
