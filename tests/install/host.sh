# Makes a shell with namespaces of its own the fresh host $NAME. $BINARIES is the directory of the binaries, $SOURCES this one.
umask 022
mount -t tmpfs -o mode=755 run /run
mkdir /run/bin /run/etc /run/work
for name in callboard callboard-sidecar; do
  touch "/run/bin/$name"
  mount --bind "$BINARIES/$name" "/run/bin/$name"
done
install "$SOURCES/systemctl.sh" /run/bin/systemctl
hostname "$NAME"
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work etc /etc
for directory in /var/lib /var/cache /var/log; do
  mount -t tmpfs -o mode=755 var "$directory"
done
export PATH="/run/bin:$PATH:/usr/sbin:/sbin"
# All hosts share the CPUs of one machine, so elections get more time.
export CONSUL_LOCAL_CONFIG='{"performance": {"raft_multiplier": 5}}'
exec 3>&2

sudo() { "$@"; }

# Copies to the home directory of a host. $HOMES has a link to each.
scp() { cp "${@:1:$#-1}" "$HOMES/$(tr -d : <<<"${!#}")/"; }

# Stops the units as systemd does, and starts the enabled ones after some seconds without a network.
reboot() {
  systemctl halt &&
    ip link set eth0 down && sleep 5 && ip link set eth0 up &&
    systemctl default
}
