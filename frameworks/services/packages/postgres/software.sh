# Debian's packages are unpacked in $SOFTWARE instead of the root directory. PostgreSQL and Python
# find their files relative to their programs.

PATH=${PATH_PREFIX:+$PATH_PREFIX:}$SOFTWARE/usr/lib/postgresql/17/bin:$SOFTWARE/usr/bin:$PATH
export LD_LIBRARY_PATH=$SOFTWARE/usr/lib/x86_64-linux-gnu OPENSSL_CONF=/dev/null
# The packages contain no bytecode, and $SOFTWARE is read-only.
export PYTHONPYCACHEPREFIX=$DATA/bytecode
export PGDATA=$DATA/postgres

check_major_version() {
  local stored installed
  [[ -e $PGDATA/PG_VERSION ]] || return 0
  stored=$(<"$PGDATA/PG_VERSION")
  read -r _ _ installed _ < <(postgres --version)
  [[ $installed == "$stored".* ]] ||
    fail "PostgreSQL $installed cannot use the data of version $stored; run \`mezzo service rollback $SERVICE\`, and copy the data to a new service with pg_dump and pg_restore"
}
