#!/bin/sh -e
# Like the official image, writes a first configuration with its paths. INSTALL_LOCK skips the installation page.
mkdir -p "$HOME" "$GITEA_CUSTOM" "$GITEA_TEMP"
if [ ! -f "$GITEA_APP_INI" ]; then
  cat >"$GITEA_APP_INI" <<INI
RUN_USER = git
[repository]
ROOT = $GITEA_WORK_DIR/git/repositories
[repository.local]
LOCAL_COPY_PATH = $GITEA_TEMP/local-repo
[repository.upload]
TEMP_PATH = $GITEA_TEMP/uploads
[server]
APP_DATA_PATH = $GITEA_WORK_DIR
START_SSH_SERVER = true
SSH_PORT = 2222
[database]
DB_TYPE = sqlite3
PATH = $GITEA_WORK_DIR/data/gitea.db
[log]
ROOT_PATH = $GITEA_WORK_DIR/data/log
[security]
INSTALL_LOCK = ${INSTALL_LOCK:-false}
INI
fi
[ $# = 0 ] || exec "$@"
exec gitea web
