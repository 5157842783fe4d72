# Orders until the file `stop` exists. The arguments tell curl where. Each response or error is a line in `responses`.
until [ -e stop ]; do
  curl -sS --max-time 30 -d pen "$@" >>responses 2>&1
  sleep 0.05
done
