#!/bin/sh
# Stops the servers of this computer in order, and waits until they have ended. Remove run/ to start over.
cd "$(dirname "$0")" || exit
runs() { ps -ww -o args= -p "$(cat "run/s$1.pid" 2>/dev/null)" 2>/dev/null | grep -q "server.py $1"; }
for n in 1 2 3 4 5; do
    if runs $n; then kill "$(cat run/s$n.pid)"; fi
done
for n in 1 2 3 4 5; do
    while runs $n; do sleep 0.1; done
done
