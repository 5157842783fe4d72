# Orders until the file `stop` exists. Each response or error is a line in `responses`.
until [ -e stop ]; do
  curl -sS --max-time 30 -d pen http://10.0.0.1/ >>responses 2>&1
  sleep 0.05
done
