#!/bin/sh
# Installs the files of this directory on a new host, and starts its node. Replaced files are kept as NAME.~1~.
set -eu
umask 022
cd "$(dirname "$0")"
fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 1
}
[ "$(id -u)" = 0 ] || fail "only root can install the files" "run the script with sudo"
program=$(command -v callboard) ||
  fail "callboard is not in the PATH" "install its package, or copy the binary to /usr/local/bin"
if [ -d /var/lib/callboard ] && [ -n "$(ls -A /var/lib/callboard)" ]; then
  fail "/var/lib/callboard has the data of a cluster" "stop the node and move the directory away, if this host is to be part of a new cluster"
fi
[ -e callboard.hcl ] || fail "this copy was installed already" "copy the directory again"

getent passwd callboard >/dev/null ||
  useradd --system --user-group --home-dir /var/lib/callboard --no-create-home --shell /usr/sbin/nologin callboard
install -d /etc/callboard/control
install -d -m 700 /etc/callboard/services
install --backup=numbered -g callboard -m 640 callboard.hcl ./*.pem /etc/callboard/control
# The package has a unit of its own.
if [ ! -e /lib/systemd/system/callboard.service ] && [ ! -e /etc/systemd/system/callboard.service ]; then
  sed "1d; s|/usr/local/bin/callboard|$program|" callboard.service >/etc/systemd/system/callboard.service
fi
callboard validate /etc/callboard/control

# A copy must leave no secret in the home of a login. The directory of the cluster stays whole.
[ -e ../finish.sh ] || rm -f callboard.hcl ./*-key.pem

if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  systemctl --quiet enable --now callboard
fi
