#!/bin/sh
# Waits for the cluster, and creates its first tokens. It can be run again.
set -eu
cd "$(dirname "$0")"
. ./env.sh
{prepare}create() {{
  callboard acl token read -accessor-id {accessor} >/dev/null 2>&1 ||
    callboard acl token create -description DNS -templated-policy builtin/dns \
      -accessor {accessor} -secret {secret} >/dev/null
}}
end=$(($(date +%s) + 60))
until said=$(create 2>&1); do
  if [ "$(date +%s)" -ge "$end" ]; then
    echo "$said" >&2
    exit 1
  fi
  sleep 1
done
{conclude}echo "The cluster is ready"
