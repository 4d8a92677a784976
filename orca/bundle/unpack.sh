# Functions that unpack a release into a store. The executable and a server's installation share them.
# Each prints the reason for a failure, and then returns 1.

# Print this host's platform.
find_platform() {
  case $(uname -sm) in
    'Linux x86_64') platform=linux-64 ;;
    'Linux aarch64') platform=linux-aarch64 ;;
    'Darwin arm64') platform=osx-arm64 ;;
    *)
      echo "Orca has no build for $(uname -sm); it runs on Linux with x86-64 or arm64, and on Macs with Apple silicon"
      return 1
      ;;
  esac
  case $platform in linux-*) check_libc || return 1 ;; esac
  echo "$platform"
}

check_libc() {
  # A minimal host has no getconf. If nothing is known against it, the first run of Python decides.
  libc=$(getconf GNU_LIBC_VERSION 2>/dev/null)
  case $libc in
    'glibc 2.'? | 'glibc 2.1'? | 'glibc 2.2'[0-7]) ;;
    '')
      ls /lib/ld-musl-* >/dev/null 2>&1 || return 0
      libc=musl
      ;;
    *) return 0 ;;
  esac
  echo "Orca needs glibc 2.28 or later, and this host has $libc"
  return 1
}

# keep_part STORE FILE: save standard input as the archive FILE, if it is intact.
keep_part() {
  mkdir -p "$1/parts" 2>&1 || return 1
  draft=$(mktemp "$1/parts/.draft-XXXXXX" 2>&1) || { echo "$draft" && return 1; }
  if ! { cat >"$draft"; } 2>&1; then
    rm -f "$draft"
    return 1
  fi
  if ! gzip -t <"$draft" 2>/dev/null; then
    rm -f "$draft"
    echo "its part $2 is damaged or cut off"
    return 1
  fi
  chmod 644 "$draft" && mv -f "$draft" "$1/parts/$2"
}

# unpack_release STORE NAME FILE...: make the release NAME from those archives in the store, unless it exists.
unpack_release() {
  store=$1 name=$2
  shift 2
  [ -e "$store/$name/complete" ] && return 0
  draft=$(mktemp -d "$store/.draft-XXXXXX" 2>&1) || { echo "$draft" && return 1; }
  if fill_release "$draft/$name" "$@"; then
    # A rename never replaces a directory that has files. Of two runs at once, the slower one uses the other's.
    mv "$draft/$name" "$store/" 2>/dev/null || [ -e "$store/$name/complete" ] || echo "$store/$name is in the way"
  fi
  rm -rf "$draft"
  [ -e "$store/$name/complete" ]
}

fill_release() {
  directory=$1
  shift
  mkdir "$directory" 2>&1 || return 1
  for part; do
    if ! output=$(tar -xzof "$store/parts/$part" -C "$directory" 2>&1); then
      # After a full disk, tar repeats its error for every file.
      echo "$output" | sed '/^$/d' | head -n 1
      return 1
    fi
  done
  { printf '%s\n' "$@" >"$directory/parts.txt"; } 2>&1 || return 1

  if ! output=$("$directory/bin/python" -I -B -c 'import ssl, msgspec, orca' 2>&1); then
    echo "its Python does not run here: $(echo "$output" | tail -n 1)"
    return 1
  fi

  # A power cut must not leave a release that is marked as complete and has empty files.
  sync -f "$directory" 2>/dev/null || sync
  touch "$directory/complete" 2>&1
}
