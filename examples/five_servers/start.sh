#!/bin/sh
# ./start.sh [HOST] starts the servers of this computer that do not run. HOST is its entry in $HOSTS, by default its
# host name. Their data, logs and process ids are in run/.
cd "$(dirname "$0")" && mkdir -p run || exit
# Votes, leaders and failures have the level INFO. The leader adds a line for each task.
export HUSTINGS_LOG="${HUSTINGS_LOG:-info,assignments=debug}"
numbers=$("${PYTHON:-python3}" layout.py "$@") || exit
for n in $numbers; do
    ps -ww -o args= -p "$(cat run/s$n.pid 2>/dev/null)" 2>/dev/null | grep -q "server.py $n" && continue
    nohup "${PYTHON:-python3}" server.py $n >>run/s$n.log 2>&1 &
    echo $! >run/s$n.pid
done
