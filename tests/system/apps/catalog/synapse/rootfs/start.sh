#!/bin/sh -e
# Like the official image, either generates what is missing of the configuration in /data, or runs the server.
server="gosu synapse python3 -m synapse.app.homeserver --config-path /data/homeserver.yaml"
[ "$1" = generate ] || exec $server "$@"

log_config=/data/$SYNAPSE_SERVER_NAME.log.config
[ -f "$log_config" ] || cp /conf/log.config "$log_config"
chown -R synapse: /data
exec $server --generate-config --server-name "$SYNAPSE_SERVER_NAME" --report-stats "$SYNAPSE_REPORT_STATS" \
  --config-directory /data --data-directory /data --open-private-ports
