#!/bin/bash
# A Debian guest with its own kernel, systemd, Docker and Compose. It needs root on amd64, and no KVM.
#
#   guest.sh build DIRECTORY   makes it, unless the directory has one
#   guest.sh serve DIRECTORY   boots it, prints a line, and ends with its standard input
#
# In the network namespace of this process, `DIRECTORY/shell COMMAND` runs a command in the guest. The guest reaches nothing,
# and each boot by `serve` begins with the disk as it was built. DIRECTORY/console.log has its console.
set -euo pipefail

fail() {
  echo "$*" >&2
  exit 1
}

build() {
  [ ! -e "$dir/complete" ] || return 0
  local root=$dir/root mirror
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  [ -n "$mirror" ] || fail "apt knows no Debian archive; run apt-get update"
  rm -rf --one-file-system "$dir"
  mkdir -m 700 "$dir"
  debootstrap --variant=minbase trixie "$root" "$mirror"

  put() { install -D -m "${2:-644}" /dev/stdin "$root/$1"; }
  printf '#!/bin/sh\nexit 101\n' | put usr/sbin/policy-rc.d 755
  echo force-unsafe-io | put etc/dpkg/dpkg.cfg.d/fast
  echo MODULES=list | put etc/initramfs-tools/conf.d/small
  printf '%s\n' virtio_pci virtio_blk ext4 | put usr/share/initramfs-tools/modules.d/disk
  mount -t proc proc "$root/proc"
  inside() { env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive chroot "$root" "$@"; }
  inside apt-get update
  inside apt-get install -y --no-install-recommends linux-image-cloud-amd64 systemd-sysv systemd-resolved dbus udev zstd \
    openssh-server sudo procps iproute2 curl jq docker.io docker-cli docker-buildx docker-compose
  inside apt-get clean
  inside systemctl enable systemd-networkd
  inside systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service getty.target
  umount "$root/proc"

  rm "$root/usr/sbin/policy-rc.d" "$root/etc/apt/sources.list"
  echo guest | put etc/hostname
  printf '127.0.0.1 localhost\n::1 localhost\n127.0.1.1 guest\n' | put etc/hosts
  printf '[Match]\nName=eth0\n[Network]\nAddress=10.0.0.1/24\nLinkLocalAddressing=no\n' | put etc/systemd/network/eth0.network
  printf '[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n' | put etc/systemd/resolved.conf.d/alone.conf
  ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
  ssh-keygen -q -t ed25519 -N '' -C guest -f "$dir/key"
  put root/.ssh/authorized_keys 600 <"$dir/key.pub"
  echo "guest $(cut -d ' ' -f 1,2 "$root/etc/ssh/ssh_host_ed25519_key.pub")" >"$dir/known_hosts"

  cp "$root"/boot/vmlinuz-* "$dir/kernel"
  cp "$root"/boot/initrd.img-* "$dir/initrd"
  mke2fs -q -t ext4 -d "$root" "$dir/disk" 12G
  rm -rf --one-file-system "$root"
  touch "$dir/complete"
}

serve() {
  cat >"$dir/shell" <<END
#!/bin/sh
exec ssh -F none -i '$dir/key' -o UserKnownHostsFile='$dir/known_hosts' -o HostKeyAlias=guest -o BatchMode=yes \\
  -o ConnectTimeout=120 -o ServerAliveInterval=60 -o LogLevel=error \\
  -o ControlMaster=auto -o ControlPersist=60 -o ControlPath='$dir/ssh' root@127.0.0.1 "\$@"
END
  chmod +x "$dir/shell"

  ip link set lo up
  local network=user,model=virtio-net-pci,restrict=on,ipv6=off,net=10.0.0.0/24,host=10.0.0.254,dns=10.0.0.253
  local options='root=/dev/vda rw console=ttyS0 loglevel=4 net.ifnames=0 no_timer_check systemd.ssh_auto=no'
  # With two emulated CPUs, the kernel has crashed at its boot.
  timeout 4h qemu-system-x86_64 -accel tcg -smp 1 -m 3G -nodefaults -display none -device virtio-rng-pci \
    -kernel "$dir/kernel" -initrd "$dir/initrd" -append "$options" -nic "$network,hostfwd=tcp:127.0.0.1:22-10.0.0.1:22" \
    -drive "file=$dir/disk,format=raw,if=virtio,snapshot=on" -serial "file:$dir/console.log" </dev/null &

  until "$dir/shell" docker version </dev/null &>/dev/null; do
    kill -0 $! && ((SECONDS < 900)) || fail "the guest did not start; see $dir/console.log"
    sleep 2
  done
  echo booted
  cat >/dev/null
}

# Namespaces keep the mounts and ports from the host, and end every process with this one. Only the build has a network.
case $1 in
  build) apart=--uts ;;
  serve) apart=--net ;;
  *) fail "usage: guest.sh build|serve DIRECTORY" ;;
esac
(($$ == 1)) || exec unshare "$apart" --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
dir=$(realpath -m "$2")
"$1"
