# Runs commands beside a development node, with the arm64 programs of a directory, and requires a line in their output.
# `arm64.rs` starts it in namespaces of its own.
set -euo pipefail
programs=$1 commands=$2 expected=$3
export PATH=$programs:$PATH:/usr/sbin QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
cd "$TMPDIR"
ip link set lo up

# The programs start themselves again, so the kernel has to know the emulator. It does so only for this user namespace.
mkdir formats
if ! mount -t binfmt_misc none formats; then
  echo "binfmt_misc in a user namespace needs Linux 6.7 or later" >&2
  exit 1
fi
# From byte 16 on, the ELF header says: position-independent, for AArch64, version 1. `P` keeps the name of a process.
printf %s ':arm64:M:16:\x03\x00\xb7\x00\x01::' "$(command -v qemu-aarch64)" :P >formats/register

callboard agent -dev &
curl --fail --silent --show-error --retry 60 --retry-delay 1 --retry-all-errors --output self http://127.0.0.1:8500/v1/agent/self
grep --only-matching '"arch": *"arm64"' self

# The instances keep running, so a pipe would not end.
timeout 300 bash -e -c "$commands" >output
cat output
grep --quiet --line-regexp --fixed-strings "$expected" output
