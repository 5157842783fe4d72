#!/bin/sh
# Runs a command in a network namespace of its own, which has only a loopback interface. Where the system allows none, the
# command runs in the network of the machine. cargo-nextest starts tests with this script.
up='PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@"'

if unshare --net sh -c "$up" sh true 2>/dev/null; then
  exec unshare --net sh -c "$up" sh "$@"
fi

# Other users are root in a user namespace while they create it. The command gets their own identity again.
user="--map-user=$(id -u)" group="--map-group=$(id -g)"
if unshare --map-root-user --net sh -c "$up" sh unshare "$user" "$group" true 2>/dev/null; then
  exec unshare --map-root-user --net sh -c "$up" sh unshare "$user" "$group" "$@"
fi

exec "$@"
