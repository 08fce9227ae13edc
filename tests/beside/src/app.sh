#!/bin/sh
# The program of each container: `app serve NAME`, or `app once NAME [EXIT CODE]`. Both wait for a signal of the test.
code=${3:-0}
trap 'kill $!' EXIT
trap 'exit 0' TERM INT
trap 'exit $code' USR1
trap 'exit 1' USR2
trap : HUP
# The test looks for this child, which proves that the traps are set.
/bin/busybox sleep 86400 &
while kill -0 $!; do wait; done
