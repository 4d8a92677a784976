#!/bin/sh -e
# Like the official image, gives the directories to Mosquitto's user. A read-only file among them is no error.
if [ "$(id -u)" = 0 ]; then
  chown -R mosquitto: /mosquitto || true
fi
exec "$@"
