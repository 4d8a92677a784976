#!/bin/sh -e
# Like the official image, takes a command with or without the program's name.
[ "$1" = minio ] || set -- minio "$@"
exec "$@"
