#!/bin/sh
# Makes this host run the services below: starts new ones, restarts changed ones, and removes the others.
# `callboard init` writes this file. It can be run again.
set -eu
host=@HOST@
services='@SERVICES@'
units=/etc/systemd/system
tokens=/etc/callboard/services

umask 022
cd "$(dirname "$0")/services"
fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 1
}
[ "$(id -u)" = 0 ] || fail "only root can install the files" "run the script with sudo"
sidecar=$(command -v callboard-sidecar) ||
  fail "callboard-sidecar is not in the PATH" "install its package, or copy the binary to /usr/local/bin"
grep -qs "^node_name *= *\"$host\"" /etc/callboard/control/callboard.hcl ||
  fail "the control node of this host is not $host" "run the script on $host, after its install.sh"

for file in "$units"/callboard-app-*.service; do
  [ -e "$file" ] || continue
  unit=$(basename "$file" .service)
  name=${unit#callboard-app-}
  case " $services " in *" $name "*) continue ;; esac
  systemctl --quiet disable --now "$unit"
  rm -f "$file" "$tokens/$name.token" "$unit.service" "$name.token"
  systemctl daemon-reload
  echo "Removed $name"
done

# A file in the directory of an edge's certificates gets the group that the edge has.
prepare_certificates() {
  directory=$(sed -n 's/^X-CertificateDirectory=//p' "$1")
  [ -n "$directory" ] || return 0
  groupadd --system --force callboard-certs
  [ ! -d "$directory" ] || return 0
  install -d -g callboard-certs -m 2750 "$directory"
  echo "Created $directory for the certificates"
}

install -d -m 700 "$tokens"
new= changed=
for name in $services; do
  unit=callboard-app-$name
  prepare_certificates "$unit.service"
  text=$(sed "s|^ExecStart=/usr/local/bin/callboard-sidecar|ExecStart=$sidecar|" "$unit.service")
  if ! systemctl --quiet is-active "$unit"; then
    new="$new $unit"
  elif printf '%s\n' "$text" | cmp -s - "$units/$unit.service" && cmp -s "$name.token" "$tokens/$name.token"; then
    echo "Kept $name"
  else
    changed="$changed $unit"
  fi
  printf '%s\n' "$text" >"$units/$unit.service"
  install -m 600 "$name.token" "$tokens"
  systemctl --quiet enable "$unit"
done
systemctl daemon-reload

# A unit has started when its application passes its check, which may need another service of this host. So all start together.
[ -n "$new$changed" ] || exit 0
systemctl restart $new $changed ||
  fail "not every service has started; systemd keeps trying" "the log has the reason: journalctl -u 'callboard-app-*'"
for unit in $new; do echo "Started ${unit#callboard-app-}"; done
for unit in $changed; do echo "Restarted ${unit#callboard-app-}"; done
