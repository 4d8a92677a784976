#!/bin/sh -e
# Like the official image, runs the server as its own user.
[ "$1" = rabbitmq-server ] || exec "$@"
find /var/lib/rabbitmq ! -user rabbitmq -exec chown rabbitmq {} +
exec gosu rabbitmq "$@"
