#!/bin/sh
# Runs Redis and a Sentinel. b1 begins as the master. Both rewrite their files, so these are written only once.
set -e
master=${BROWNOUT_PEERS#b1=}
master=${master%% *}
if [ ! -e redis.conf ]; then
    printf '%s\n' "protected-mode no" "appendonly yes" "appendfsync always" "repl-diskless-sync-delay 0" >redis.conf
    [ "$BROWNOUT_NAME" = b1 ] || echo "replicaof $master 6379" >>redis.conf
    printf '%s\n' "sentinel monitor main $master 6379 2" "sentinel down-after-milliseconds main 1000" \
        "sentinel failover-timeout main 2000" >sentinel.conf
fi
[ "$BROWNOUT_NAME" = b1 ] || sleep 0.5
(sleep 2 && exec redis-server sentinel.conf --sentinel) &  # by then the replicas have joined, so it finds them at once
exec redis-server redis.conf
