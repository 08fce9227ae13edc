# shellcheck shell=bash
# Sourced in the root of the clone, before a whole build.
# A fresh clone is built once, and incremental data would only slow that down.
compgen -G 'target/*-linux-*/debug/incremental/*' >/dev/null || export CARGO_INCREMENTAL=0
