#!/bin/sh -e
# Like the official image, takes options with or without the program's name.
case $1 in -*) set -- influxd "$@" ;; esac
exec "$@"
