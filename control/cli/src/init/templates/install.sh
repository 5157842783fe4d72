#!/bin/sh
# Installs the files of this directory on a new host. Replaced files are kept as NAME.~1~.
set -eu
umask 022
cd "$(dirname "$0")"
fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 1
}
[ "$(id -u)" = 0 ] || fail "only root can install the files" "run the script with sudo"
for unit in *.service; do
  command -v "${unit%.service}" >/dev/null ||
    fail "${unit%.service} is not in the PATH" "install its package, or copy the binary to /usr/local/bin"
done
if [ -d /var/lib/callboard ] && [ -n "$(ls -A /var/lib/callboard)" ]; then
  fail "/var/lib/callboard has the data of a cluster" "stop the node and move the directory away, if this host is to be part of a new cluster"
fi
getent passwd callboard >/dev/null ||
  useradd --system --user-group --home-dir /var/lib/callboard --no-create-home --shell /usr/sbin/nologin callboard
install -d /etc/callboard/control
install --backup=numbered -g callboard -m 640 callboard.hcl ./*.pem /etc/callboard/control
for unit in *.service; do
  # The packages have units of their own.
  if [ ! -e "/lib/systemd/system/$unit" ] && [ ! -e "/etc/systemd/system/$unit" ]; then
    sed "1d; s|/usr/local/bin/${unit%.service}|$(command -v "${unit%.service}")|" "$unit" >"/etc/systemd/system/$unit"
  fi
done
if [ -e sidecar.toml ]; then
  install --backup=numbered -m 644 sidecar.toml /etc/callboard
  groupadd --system --force callboard-token
  install --backup=numbered -g callboard-token -m 640 sidecar.token /etc/callboard
  install --backup=numbered -D -m 644 token.conf /etc/systemd/system/callboard-sidecar.service.d/token.conf
  callboard-sidecar check --config /etc/callboard/sidecar.toml
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
callboard validate /etc/callboard/control
