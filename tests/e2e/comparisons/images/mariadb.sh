# As in the official image, the entrypoint takes over the volume, drops root, and creates the database and its user.
unpack mariadb mariadb-server-core mariadb-server mariadb-client
add_user mysql 999 /var/lib/mysql
install --directory --owner=999 --group=999 run/mysqld
mkdir -p etc/mysql
printf '%s\n' '[mariadbd]' skip-name-resolve innodb-log-file-size=8M >etc/mysql/my.cnf
entrypoint <<'END'
[ "$1" = mariadbd ] || exec "$@"
chown mysql /var/lib/mysql
if [ ! -d /var/lib/mysql/mysql ]; then
    gosu mysql mariadb-install-db --force --skip-test-db
    gosu mysql mariadbd --bootstrap <<SQL
flush privileges;
create database $MARIADB_DATABASE;
grant all on $MARIADB_DATABASE.* to $MARIADB_USER identified by '$MARIADB_PASSWORD';
SQL
fi
exec gosu mysql "$@"
END
config+=(--config.cmd=mariadbd --config.volume=/var/lib/mysql --config.exposedports=3306/tcp)
