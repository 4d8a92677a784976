#!/bin/sh -e
# Like the official image, runs the server as its own user and on every address.
case $1 in -*) set -- mongod "$@" ;; esac
[ "$1" = mongod ] || exec "$@"
find /data/db /data/configdb ! -user mongodb -exec chown mongodb {} +
exec gosu mongodb "$@" --bind_ip_all
