# Installs the applications of a host: `users` beside the sidecar from `init`, and `web` under `run`, outside the mesh.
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
