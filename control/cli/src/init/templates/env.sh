# Points the command line at the cluster, with the token in {token_file}: . ./env.sh
# bash and zsh know the path of this file. Other shells must read it in this directory.
callboard_dir=$(dirname -- "${{BASH_SOURCE:-$0}}")
[ -e "$callboard_dir/{token_file}" ] || callboard_dir=.
callboard_dir=$(CDPATH= cd -- "$callboard_dir" >/dev/null && pwd)
export CALLBOARD_HTTP_ADDR='{urls}'
export CALLBOARD_CACERT="$callboard_dir/consul-agent-ca.pem"
export CALLBOARD_HTTP_TOKEN_FILE="$callboard_dir/{token_file}"
unset callboard_dir
