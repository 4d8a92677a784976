#!/bin/sh -e
# Stands in for the official image's script with `--connect --innodb_initialized`.
query="select support from information_schema.engines where engine = 'InnoDB'"
MYSQL_PWD=$MARIADB_PASSWORD mariadb --protocol=tcp --user="$MARIADB_USER" --execute="$query" | grep -q DEFAULT
