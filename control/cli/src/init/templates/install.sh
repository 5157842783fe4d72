#!/bin/sh
# Installs the files of this directory on a new server. Replaced files are kept as NAME.~1~.
set -eu
cd "$(dirname "$0")"
fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 1
}
[ "$(id -u)" = 0 ] || fail "only root can install the files" "run the script with sudo"
program=$(command -v callboard) || fail "callboard is not in the PATH" "install the package, or copy the program to /usr/local/bin"
if [ -d /var/lib/callboard ] && [ -n "$(ls -A /var/lib/callboard)" ]; then
  fail "/var/lib/callboard has the data of a cluster" "stop the node and move the folder away, if this host is to be part of a new cluster"
fi
getent passwd callboard >/dev/null ||
  useradd --system --user-group --home-dir /var/lib/callboard --no-create-home --shell /usr/sbin/nologin callboard
install -d /etc/callboard/control
install --backup=numbered -g callboard -m 640 callboard.hcl ca.pem server.pem server-key.pem /etc/callboard/control
# The package has a unit of its own.
if [ ! -e /lib/systemd/system/callboard.service ] && [ ! -e /etc/systemd/system/callboard.service ]; then
  sed "1d; s|/usr/local/bin/callboard|$program|" callboard.service >/etc/systemd/system/callboard.service
fi
callboard validate /etc/callboard/control
