# Closes the ports that sidecars choose for their applications, so that no caller gets around mutual TLS.
# `callboard site sync` runs this script. It changes a host only once.
set -eu
rules=/etc/callboard/ports.nft
unit=/etc/systemd/system/callboard-ports.service

[ ! -e "$unit" ] || exit 0
leave_open() {
  printf 'warning: %s\nhint: %s\n' "an application that listens on all addresses can be called without a certificate" "$1" >&2
  exit 0
}
nft=$(command -v nft) || leave_open "install nftables, and run this command again"

# A sidecar holds a Unix socket for the port of its application. Every other listener in the range stays reachable.
others=
for hex in $(awk '$4 == "0A" { sub(/.*:/, "", $2); print $2 }' /proc/net/tcp* | sort -u); do
  port=$((0x$hex))
  if [ "$port" -ge 61000 ] && ! grep -qa "@callboard-application-port-$port\$" /proc/net/unix; then
    others="${others:+$others, }$port"
  fi
done

cat >"$rules" <<END
# Closes the ports of applications, except on loopback. To open one, add a line such as "tcp dport 61616 accept" at the
# beginning of the rules, and run: systemctl reload callboard-ports
table inet callboard
flush table inet callboard
table inet callboard {
  chain input {
    type filter hook input priority 0
    ${others:+"tcp dport { $others } accept"}
    ip daddr 127.0.0.0/8 accept
    ip6 daddr ::1 accept
    tcp dport 61000-65535 tcp flags & (syn | ack) == syn reject with tcp reset
  }
}
END
"$nft" --check --file "$rules" || leave_open "this host cannot use nftables; close the TCP ports 61000 to 65535 yourself"

cat >"$unit" <<END
[Unit]
Description=Closed ports of Callboard's applications
# That unit deletes all tables when it loads its own.
After=nftables.service
PartOf=nftables.service
ReloadPropagatedFrom=nftables.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=$nft --file $rules
ExecReload=$nft --file $rules
ExecStop=-$nft delete table inet callboard

[Install]
WantedBy=multi-user.target nftables.service
END
systemctl --quiet enable --now callboard-ports || leave_open "the log has the reason: journalctl -u callboard-ports"
echo "Closed the TCP ports 61000 to 65535 to other hosts${others:+, except $others}; see $rules"
echo "To undo that: systemctl disable --now callboard-ports"
