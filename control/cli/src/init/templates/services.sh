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

# A running service stays as it is if its new unit could not start.
for name in $services; do
  user=$(sed -n 's/^User=//p' "callboard-app-$name.service")
  [ -z "$user" ] || getent passwd "$user" >/dev/null ||
    fail "$name is to run as $user, who does not exist on this host" "create the user, or correct -user"
done

for file in "$units"/callboard-app-*.service; do
  [ -e "$file" ] || continue
  unit=$(basename "$file" .service)
  name=${unit#callboard-app-}
  case " $services " in *" $name "*) continue ;; esac
  systemctl --quiet disable --now "$unit"
  rm -f "$file" "$tokens/$name".* "$unit.service" "$name".*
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

is_installed() {
  printf '%s\n' "$text" | cmp -s - "$units/$unit.service" || return
  for file in $secrets; do
    cmp -s "$file" "$tokens/$file" || return
  done
}

[ -z "$services" ] || sh ../ports.sh
sh ../fixed-ports.sh $(for name in $services; do sed -n 's/^X-ClosedPort=//p' "callboard-app-$name.service"; done)
install -d -m 700 "$tokens"
new= changed= starting=
for name in $services; do
  unit=callboard-app-$name
  prepare_certificates "$unit.service"
  text=$(sed "s|^ExecStart=/usr/local/bin/callboard-sidecar|ExecStart=$sidecar|" "$unit.service")
  secrets=$name.token
  if grep -q '^EnvironmentFile=' "$unit.service"; then
    secrets="$secrets $name.env"
  else
    rm -f "$name.env" "$tokens/$name.env"
  fi

  state=$(systemctl show --property=SubState --value "$unit")
  if [ "$state" != running ] && [ "$state" != start ]; then
    new="$new $unit"
  elif ! is_installed; then
    changed="$changed $unit"
  elif [ "$state" = start ]; then
    starting="$starting $unit"
  else
    echo "Kept $name"
  fi
  printf '%s\n' "$text" >"$units/$unit.service"
  install -m 600 $secrets "$tokens"
  systemctl --quiet --no-reload enable "$unit"
done
systemctl daemon-reload

await() {
  [ $# -gt 1 ] || return 0
  timeout --foreground 120 systemctl "$@" ||
    fail "not every service has started yet; systemd keeps waiting or trying" "the log has the reason: journalctl -u 'callboard-app-*'"
}

# A unit has started when its application passes its check, which may need another service of this host. So all start together.
await restart $new $changed
await start $starting

# A worker has no check, and an application may open its port before it fails. systemd waits three seconds for the next try.
[ -z "$new$changed$starting" ] || sleep 2
for unit in $new $changed $starting; do
  case $(systemctl show --property=SubState --value "$unit"):$(systemctl show --property=ExecMainStatus --value "$unit") in
    running:* | auto-restart:0) ;;
    *) fail "${unit#callboard-app-} has ended right after its start; systemd keeps trying" "the log has the reason: journalctl -u $unit" ;;
  esac
done
for unit in $new $starting; do echo "Started ${unit#callboard-app-}"; done
for unit in $changed; do echo "Restarted ${unit#callboard-app-}"; done
