#!/bin/sh
# Starts those of the five servers that do not run. Their data, logs and process ids are in run/.
cd "$(dirname "$0")" && mkdir -p run || exit
# Votes, leaders and failures have the level INFO. The leader adds a line for each task.
export HUSTINGS_LOG="${HUSTINGS_LOG:-info,assignments=debug}"
for n in 1 2 3 4 5; do
    ps -ww -o args= -p "$(cat run/s$n.pid 2>/dev/null)" 2>/dev/null | grep -q "server.py $n" && continue
    nohup "${PYTHON:-python3}" server.py $n >>run/s$n.log 2>&1 &
    echo $! >run/s$n.pid
done
