# Each transaction of pgbench adds one amount to an account, a teller, a branch and the history.
set -e
until pg_isready --quiet; do sleep 0.1; done
if [ -z "$(psql -Atc "select to_regclass('pgbench_history')")" ]; then
    pgbench --initialize --quiet
fi

psql -Atc "
    select case when accounts = total and tellers = total and branches = total
        then 'opened ' || position
        else concat_ws(' ', 'wrong sums', accounts, tellers, branches, total) end
    from (select sum(abalance) as accounts from pgbench_accounts) a,
        (select sum(tbalance) as tellers from pgbench_tellers) t,
        (select sum(bbalance) as branches from pgbench_branches) b,
        (select coalesce(sum(delta), 0) as total, count(*) as position from pgbench_history) h"

# A checkpoint during a copy of the files is what damages that copy.
while pgbench --no-vacuum --transactions=20 --rate=40 >/dev/null; do
    psql -qAt -c checkpoint -c "select 'committed ' || count(*) from pgbench_history"
done
