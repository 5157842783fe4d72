#!/bin/bash
# Boots the host $NAME with systemd, in a container, and runs a root shell there. The host ends with that shell.
#
#   DISK      the directory with the host's files; an empty one gets a fresh system
#   NETWORK   the network namespace
#   BINARIES  the directory of Callboard's programs, which the host has in /usr/local/bin
#   HOMES     the directory with the home of each host, which all have at /homes
#   SHARED    further directories of this machine, one a line, which the host can read
#
# It needs root, and a mount namespace of its own. The host has the programs of this machine, and cannot change them.
set -euo pipefail
export PATH=/usr/local/bin:/usr/bin:/usr/sbin
root=$DISK/root

make_system() {
  mkdir -p "$root"/{etc/systemd/system,usr,root,home,srv,var/log/journal,var/lib/dpkg} "$DISK"/{usr,work}
  for link in /bin /sbin /lib*; do
    cp -P "$link" "$root"
  done
  for name in alternatives chromium chromium.d fonts group ld.so.cache login.defs nsswitch.conf os-release passwd protocols services; do
    [ ! -e "/etc/$name" ] || cp -a "/etc/$name" "$root/etc"
  done
  install -D -m 644 {,"$root"}/etc/ssl/certs/ca-certificates.crt
  echo "127.0.0.1 localhost $NAME" >"$root/etc/hosts"
  # Without an id, systemd would enable every unit of this machine at the first boot.
  systemd-id128 new >"$root/etc/machine-id"

  for unit in {console-getty,dbus,ldconfig,systemd-{logind,journal-catalog-update,hwdb-update}}.service dbus.socket; do
    ln -s /dev/null "$root/etc/systemd/system/$unit"
  done
  # All hosts share the CPUs of one machine, so elections get more time.
  cat >"$root/etc/systemd/system.conf" <<'END'
[Manager]
DefaultEnvironment='CONSUL_LOCAL_CONFIG={"performance": {"raft_multiplier": 5}}'
END

  mkdir -p "$DISK/usr/local/bin"
  ln -s /opt/callboard{,-sidecar} "$DISK/usr/local/bin"
}

# Makes a cgroup below the present one in each hierarchy that systemd manages, and lists them in `cgroups`.
make_cgroups() {
  while IFS=: read -r _ controller path; do
    case $controller in
      name=systemd) hierarchy=/sys/fs/cgroup/systemd ;;
      '') hierarchy=$(findmnt --first-only --noheadings --types cgroup2 --output TARGET) || continue ;;
      *) continue ;;
    esac
    mkdir "$hierarchy$path/host-${DISK##*/}"
    cgroups+=("$hierarchy$path/host-${DISK##*/}")
  done </proc/self/cgroup
}

remove_cgroups() {
  set +e
  for cgroup in "${cgroups[@]}"; do
    # The kernel takes a moment to end the processes.
    for _ in $(seq 300); do
      [ -d "$cgroup" ] || continue 2
      kill -KILL $(find "$cgroup" -name cgroup.procs -exec cat {} +) 2>/dev/null
      find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
    echo "could not remove $cgroup" >&2
  done
}

umask 022
[ -d "$root" ] || make_system
mount -t overlay -o "lowerdir=/usr,upperdir=$DISK/usr,workdir=$DISK/work" usr "$root/usr"
# systemd-nspawn keeps files there by the name of the host, which other tests have too.
mount --mkdir -t tmpfs run /run/systemd

cgroups=()
trap remove_cgroups EXIT
make_cgroups

mapfile -t shared <<<"$SHARED"
(
  for cgroup in "${cgroups[@]}"; do
    echo $BASHPID >"$cgroup/cgroup.procs"
  done
  exec systemd-nspawn --boot --quiet --register=no --keep-unit --console=passive --link-journal=no --resolv-conf=off --timezone=off \
    --directory="$root" --machine="$NAME" --network-namespace-path="/run/netns/$NETWORK" --capability=CAP_NET_ADMIN \
    --bind-ro="$BINARIES/callboard:/opt/callboard" --bind-ro="$BINARIES/callboard-sidecar:/opt/callboard-sidecar" \
    --bind="$HOMES:/homes" "${shared[@]/#/--bind-ro=}" -- --unit=multi-user.target
) >&2 &
nspawn=$!
disown

# The units of an earlier boot may still be starting when the shell begins.
inside() { nsenter --target "$systemd" --mount --uts --ipc --net --pid "$@"; }
until systemd=$(pgrep --parent $nspawn --exact systemd) && inside systemctl --quiet is-active basic.target 2>/dev/null; do
  kill -0 $nspawn
  sleep 0.1
done </dev/null

# At a reboot, systemd ends the shell after the units, and first stops it with SIGSTOP. As its parent, nsenter would
# then stop itself for good.
inside --no-fork sh -c 'bash -e; exit'
