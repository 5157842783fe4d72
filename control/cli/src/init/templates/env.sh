# Points the command line at the cluster, with the token that may do everything. In this directory: . ./env.sh
export CALLBOARD_HTTP_ADDR='{urls}'
export CALLBOARD_CACERT="$PWD/consul-agent-ca.pem"
export CALLBOARD_HTTP_TOKEN_FILE="$PWD/management.token"
