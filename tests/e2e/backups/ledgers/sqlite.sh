# Each transaction adds one amount to an account and to the history.
set -e
sqlite3 -bail /data/ledger.db >/dev/null <<'END'
pragma journal_mode = wal;
begin;
create table if not exists history (id integer primary key, account, amount);
create table if not exists accounts as
    select value as id, 0 as balance, randomblob(1000) as padding from generate_series(0, 999);
commit;
END

sqlite3 -bail /data/ledger.db <<'END'
select iif(accounts = total and integrity = 'ok',
    'opened ' || position,
    format('wrong sums %d %d, integrity %s', accounts, total, integrity))
from (select sum(balance) as accounts from accounts),
    (select total(amount) as total, count(*) as position from history),
    (select group_concat(integrity_check) as integrity from pragma_integrity_check);
END

{
    echo 'pragma wal_autocheckpoint = 20;'
    while sleep 0.05; do
        echo "begin;
            insert into history (account, amount) values (abs(random() % 1000), random() % 5000);
            update accounts set balance = balance + amount from history
                where history.id = last_insert_rowid() and accounts.id = account;
            commit;
            select 'committed ' || last_insert_rowid();"
    done
} | sqlite3 -bail /data/ledger.db
