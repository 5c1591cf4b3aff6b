#!/bin/sh
# Usage: with-ray.sh COMMAND...
# Forms a Ray cluster from the ranks of a gang, and runs COMMAND on rank 0, which is Ray's head.
# The other ranks never end by themselves, so the job needs --until-first.
set -eu
head=${MEZZO_GANG_HOSTS%%,*}:6379
export RAY_AUTH_MODE=token RAY_AUTH_TOKEN="$MEZZO_GANG_TOKEN"

if [ "$MEZZO_GANG_RANK" != 0 ]; then
    exec ray start --address "$head" --block
fi

ray start --head --port 6379 --include-dashboard false --disable-usage-stats
RAY_ADDRESS=auto exec "$@"
