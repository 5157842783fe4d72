# Installs the applications of a host: `users` beside the sidecar from `init`, and `web` under `run`, outside the mesh.
# $1 is this directory. A shell stands between `run` and Node, as with `npm start`.
set -eu
echo "node '$1/web.mjs'; true" >/etc/callboard/web.sh
cat >/etc/callboard/web.toml <<END
token_file = "$PWD/web.token"
admin = "0.0.0.0:9103"
upstreams = ["users=9104", "greeter=9105"]
service = { name = "web", port = 8081, check_tcp = true }
[inbound]
listen = "0.0.0.0:21001"
END
unit() { printf 'User=root\nExecStart=%s\n' "$2" >"/etc/systemd/system/$1.service"; }
unit web "callboard-sidecar run --config /etc/callboard/web.toml -- sh /etc/callboard/web.sh"
unit users "python3 $1/users.py"
