#!/bin/bash
# Writes the archives of two images into the current directory: the sandbox of a pod, and the application of the tests.
# Their programs are Debian's static catatonit and BusyBox.
set -euo pipefail

# Packs the directory NAME as localhost/NAME:1, with an entry point in JSON.
pack() {
  name=$1
  entry_point=$2

  tar --create --file layer --directory "$name" .
  cat >config.json <<END
{
  "architecture": "$(dpkg --print-architecture)",
  "os": "linux",
  "config": {"User": "65532:65532", "Env": ["PATH=/bin"], "Entrypoint": $entry_point},
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer | cut -c 1-64)"]}
}
END
  echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"localhost/$name:1\"], \"Layers\": [\"layer\"]}]" >manifest.json
  tar --create --file "$name.tar" --remove-files layer config.json manifest.json
  rm -r "$name"
}

if ldd "$(command -v busybox)" >/dev/null 2>&1; then
  echo "busybox is linked dynamically; install busybox-static" >&2
  exit 1
fi

umask 022
mkdir pause
cp "$(command -v catatonit)" pause
pack pause '["/catatonit", "-P"]'

mkdir -p web/bin web/www/cgi-bin
cp "$(command -v catatonit)" "$(command -v busybox)" web/bin
for command in sh cat httpd kill nc pidof rm sleep touch wget; do
  ln -s busybox web/bin/$command
done

# The application listens on loopback, and has no shutdown code. It is healthy until /www/health is removed.
echo healthy >web/www/health
chmod 777 web/www

# POST /cgi-bin/call?SECONDS calls the upstream after that time.
cat >web/www/cgi-bin/call <<'END'
#!/bin/sh
sleep "$QUERY_STRING"
printf 'Content-Type: text/plain\r\n\r\n'
wget -q -O - http://127.0.0.1:9101/
END

# POST /cgi-bin/forwarded?SECONDS prints after that time where an edge has accepted the request.
cat >web/www/cgi-bin/forwarded <<'END'
#!/bin/sh
sleep "$QUERY_STRING"
printf 'Content-Type: text/plain\r\n\r\n%s\n' "$HTTP_X_FORWARDED_PROTO:$HTTP_X_FORWARDED_PORT"
END
chmod 755 web/www/cgi-bin/*
pack web '["/bin/catatonit", "--", "httpd", "-f", "-p", "127.0.0.1:8080", "-h", "/www"]'
