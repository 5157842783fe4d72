#!/bin/bash
# Stands in for systemd on a host: starts units with their user, groups, directories, credentials and environment, and stops them.
# It waits for no readiness, and restarts nothing, so a process that ends by itself stays visible. Logs go to descriptor 3.
set -eu
shopt -s nullglob
units=/etc/systemd/system
# Not the directory of systemd, in which the machine has units of its own.
wanted=/etc/systemd/enabled
state=/run/units
mkdir -p "$state" "$wanted"

# The lines of a unit and of its drop-ins, with continued lines joined.
settings() {
  cat "$units/$1.service" "$units/$1.service.d/"*.conf | sed -e ':more' -e '/\\$/ { N; s/\\\n/ /; b more; }'
}

execute() {
  # Each unit has another number from the range of DynamicUser.
  local user=$((61184 + $(cksum <<<"$1" | cut -d ' ' -f 1) % 4000))
  local options=() groups=--clear-groups directory=/ command key value
  while IFS== read -r key value; do
    case $key in
      ExecStart) command=$value ;;
      User) user=$value ;;
      Environment) export "$value" ;;
      WorkingDirectory) directory=$value ;;
      StateDirectory) (cd /var/lib && install -d -o "$user" -m 700 $value) ;;
      CacheDirectory) install -d -o "$user" -m 700 "/var/cache/$value" ;;
      SupplementaryGroups) groups=--groups=$value ;;
      AmbientCapabilities)
        value=${value#CAP_}
        options+=("--inh-caps=+${value,,}" "--ambient-caps=+${value,,}")
        ;;
      LoadCredential)
        export CREDENTIALS_DIRECTORY=/run/credentials/$1.service
        install -D -o "$user" -m 400 "${value#*:}" "$CREDENTIALS_DIRECTORY/${value%%:*}"
        ;;
    esac
  done < <(settings "$1")

  # Apart from these two escapes, bash reads the quotes and variables of the units as systemd does.
  command=${command//'%%'/%}
  command=${command//'$$'/'\$'}
  cd "$directory"
  eval "exec setpriv --reuid $user --regid $user $groups ${options[*]} $command"
}

is_active() { [ -e "$state/$1" ]; }

start() {
  [ -e "$units/$1.service" ]
  if is_active "$1"; then return; fi
  (
    execute "$1" &
    echo $! >"$state/$1"
    touch "$state/.started"
    wait $! || echo "exit status $?"
    rm "$state/$1"
  ) </dev/null > >(sed -u "s/^/$HOSTNAME $1: /" >&3 2>&3) 2>&1 &
  until rm "$state/.started" 2>/dev/null; do sleep 0.01; done
}

# Sends a signal to the units that run.
signal() {
  local unit
  for unit in "${@:2}"; do
    # This fails if the process has just ended.
    if is_active "$unit"; then kill "-$1" "$(cat "$state/$unit")" || true; fi
  done
}

stop() {
  local unit
  signal TERM "$@"
  for unit; do
    while is_active "$unit"; do sleep 0.05; done
  done
}

now=false signal=TERM words=()
for word; do
  case $word in
    --now) now=true ;;
    --signal=*) signal=${word#*=} ;;
    --quiet) ;;
    *) words+=("$word") ;;
  esac
done
set -- "${words[@]:1}"

case ${words[0]} in
  start) for unit; do start "$unit"; done ;;
  stop) for unit; do stop "$unit"; done ;;
  restart) for unit; do stop "$unit"; start "$unit"; done ;;
  kill) signal "$signal" "$@" ;;
  is-active) is_active "$1" ;;
  daemon-reload) ;;
  enable)
    for unit; do
      [ -e "$units/$unit.service" ]
      touch "$wanted/$unit"
      if $now; then start "$unit"; fi
    done
    ;;
  disable)
    for unit; do
      rm -f "$wanted/$unit"
      if $now; then stop "$unit"; fi
    done
    ;;
  halt)
    # Units stop together, but those that start after the control node stop before it.
    cd "$state"
    later=()
    for unit in *; do
      if settings "$unit" | grep -q '^After=.*callboard\.service'; then later+=("$unit"); fi
    done
    stop "${later[@]}"
    stop *
    ;;
  default) for unit in "$wanted"/*; do start "${unit##*/}"; done ;;
  *) exit 1 ;;
esac
