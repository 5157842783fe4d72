# Prepares the root shell of the host $NAME, which `boot.sh` has started.
cd "/homes/$NAME"
# All hosts share the CPUs of one machine, so elections get more time.
export CONSUL_LOCAL_CONFIG='{"performance": {"raft_multiplier": 5}}'

sudo() { "$@"; }

# Copies to the home directory of a host.
scp() { cp "${@:1:$#-1}" "/homes/$(tr -d : <<<"${!#}")/"; }
