# Makes a shell with mount and network namespaces of its own a fresh host. $BINARIES is the directory of the binaries.
umask 022
mount -t tmpfs -o mode=755 run /run
mkdir /run/bin /run/etc /run/work
for name in callboard callboard-sidecar; do
  touch "/run/bin/$name"
  mount --bind "$BINARIES/$name" "/run/bin/$name"
done
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work etc /etc
for directory in /var/lib /var/cache /var/log; do
  mount -t tmpfs -o mode=755 var "$directory"
done
export PATH="/run/bin:$PATH:/usr/sbin:/sbin"
# All hosts share the CPUs of one machine, so elections get more time.
export CONSUL_LOCAL_CONFIG='{"performance": {"raft_multiplier": 5}}'
exec 3>&2

sudo() { "$@"; }

# Stands in for systemd: starts units with their user, groups, directories and environment, and stops them.
declare -A pids
systemctl() {
  local verb=$1 unit
  [ "$1 $2" = "enable --now" ] && verb=start && shift
  for unit in "${@:2}"; do
    case $verb in
      start)
        start_unit "$unit.service" > >(sed -u "s/^/$unit: /" >&3) 2>&1 &
        pids[$unit]=$!
        ;;
      stop) kill "${pids[$unit]}" && { wait "${pids[$unit]}" || true; } ;;
      restart) systemctl stop "$unit" && systemctl start "$unit" ;;
      *) return 1 ;;
    esac
  done
}

start_unit() {
  # A number from the range of DynamicUser.
  local user=61184 groups=--clear-groups command key value
  while IFS== read -r key value; do
    case $key in
      ExecStart) command=$value ;;
      User) user=$value ;;
      Environment) export "$value" ;;
      StateDirectory) (cd /var/lib && install -d -o "$user" -m 700 $value) ;;
      CacheDirectory) install -d -o "$user" -m 700 "/var/cache/$value" ;;
      SupplementaryGroups) groups=--groups=$value ;;
    esac
  done < <(shopt -s nullglob; cat "/etc/systemd/system/$1" "/etc/systemd/system/$1.d/"*.conf)
  cd /
  exec setpriv --reuid "$user" --regid "$user" "$groups" $command
}
