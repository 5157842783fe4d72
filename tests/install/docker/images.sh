#!/bin/bash
# Writes a root file system with this machine's BusyBox, Python, nginx and Caddy to standard output, as a tar archive.
# The tests import it in place of the public images, with the entry points and stop signals that those document.
set -euo pipefail
umask 022

root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
cd "$root"
chmod 755 .
mkdir -p bin etc/nginx run tmp usr/share/caddy var/{lib,log}/nginx

library=$(/usr/bin/python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
programs=(/usr/bin/python3 /usr/sbin/nginx /usr/bin/caddy)
ldd "${programs[@]}" "$library"/lib-dynload/*.so | grep -oP '(?<=\s)/\S+' | sort -u | xargs cp -L --parents -t . "${programs[@]}"
tar --create --directory / --exclude 'config-*' --exclude test "${library#/}" | tar --extract

cp "$(command -v busybox)" bin
for command in cat sh sleep test touch wget; do
  ln -s busybox bin/$command
done
echo 'root:x:0:0::/tmp:/bin/sh' >etc/passwd
echo 'root:x:0:' >etc/group

echo hello >usr/share/caddy/index.html
cat >etc/nginx/nginx.conf <<'END'
user root;
events {}
http {
  server {
    listen 80;
    root /usr/share/caddy;
  }
}
END

cat >docker-entrypoint.sh <<'END'
#!/bin/sh
exec "$@"
END
chmod 755 docker-entrypoint.sh

tar --create .
