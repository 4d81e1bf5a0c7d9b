#!/bin/sh
# Runs a command that may be silent for a long time, and prints a sign of life every few seconds.
#     patiently.sh "installing" pip install --quiet .
what=$1
shift
"$@" &
command=$!
trap 'kill "$command" 2>/dev/null; exit 130' INT TERM
seconds=0
while sleep 1 && kill -0 "$command" 2>/dev/null; do
    seconds=$((seconds + 1))
    [ $((seconds % 4)) -eq 0 ] && echo "  $what, $seconds s"
done
wait "$command"
