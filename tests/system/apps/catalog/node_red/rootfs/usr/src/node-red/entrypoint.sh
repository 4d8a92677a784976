#!/bin/sh -e
# Like the official image, keeps the settings and flows in /data, but works in the directory of the program.
exec node node_modules/node-red/red.js --userDir /data "$FLOWS" "$@"
