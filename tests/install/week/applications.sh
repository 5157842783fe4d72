# Installs the applications of a host: `users` beside the packaged sidecar, and `web` under `run`, outside the mesh.
# $1 is this directory. `web` has the unit of the manual.
set -eu
mkdir /srv/web
echo "{\"scripts\": {\"start\": \"node '$1/web.mjs'\"}}" >/srv/web/package.json
cat >/etc/callboard/web.toml <<END
token_file = "$PWD/web.token"
admin = "0.0.0.0:9103"
upstreams = ["users=9104", "greeter=9105"]
service = { name = "web", port = 8081 }
[inbound]
listen = "0.0.0.0:21001"
END
(cd "$1/../../.." && sed -n '/^\[Unit]/,/^WantedBy/p' sidecar/docs/deploy.md) >/etc/systemd/system/web.service
systemctl enable web
printf '[Service]\nExecStart=python3 %s\n' "$1/users.py" >/etc/systemd/system/users.service

units=/etc/systemd/system
cp "$1/../../../sidecar/systemd/callboard-sidecar.service" $units
groupadd --system callboard-token
install -g callboard-token -m 640 sidecar.token /etc/callboard
mkdir $units/callboard-sidecar.service.d
printf '[Service]\nSupplementaryGroups=callboard-token\n' >$units/callboard-sidecar.service.d/token.conf
cat >/etc/callboard/sidecar.toml <<END
token_file = "/etc/callboard/sidecar.token"
cache_dir = "/var/cache/callboard-sidecar"
admin = "0.0.0.0:9102"
upstreams = ["users=9101"]
service = { name = "users", id = "users-$(hostname)", port = 8080 }
inbound = { listen = "0.0.0.0:21000", mesh = true }
calls = { mesh = true }
END
systemctl daemon-reload
