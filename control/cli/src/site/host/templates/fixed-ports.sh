# Closes the fixed ports of applications, which are its arguments, and opens those that it has closed before.
# `callboard site sync` runs this script after ports.sh.
set -eu
rules=/etc/callboard/ports.nft
fixed=/etc/callboard/fixed-ports.nft

# ports.sh has said why a host has no rules.
[ -e /etc/systemd/system/callboard-ports.service ] || exit 0
[ $# -gt 0 ] || [ -e "$fixed" ] || exit 0

ports=$(printf '%s\n' "$@" | sort -nu | xargs | sed 's/ /, /g')
text="# callboard site sync writes this file, and $rules includes it.
table inet callboard {
  chain fixed {
    type filter hook input priority 0
    ip daddr 127.0.0.0/8 accept
    ip6 daddr ::1 accept
    ${ports:+"tcp dport { $ports } tcp flags & (syn | ack) == syn reject with tcp reset"}
  }
}"
change=
[ "$(printf '%s\n' "$text" | sed 1d)" = "$(sed 1d "$fixed" 2>/dev/null)" ] || change=yes
printf '%s\n' "$text" >"$fixed"
grep -qF "include \"$fixed\"" "$rules" || echo "include \"$fixed\"" >>"$rules"

if systemctl --quiet is-active callboard-ports; then
  systemctl reload callboard-ports
  [ -z "$change" ] || echo "Fixed TCP ports that are closed to other hosts: ${ports:-none}"
elif [ -n "$ports" ]; then
  echo "warning: callboard-ports is stopped, so other hosts reach the TCP ports $ports without a certificate" >&2
fi
