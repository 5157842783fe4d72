# The functions that the steps of a page call. The checks read their block from standard input.

# Starts a node as if in another terminal, and waits until it is in its own catalog. With access
# control, the response names the missing permission instead of the node.
start_node() {
    local port=8500
    if [[ "$*" =~ -http-port\ ([0-9]+) ]]; then port=${BASH_REMATCH[1]}; fi
    "$@" &
    # It is no job of this terminal, which a page may stop with `kill $(jobs -p)`.
    disown
    until curl --silent --include "http://127.0.0.1:$port/v1/health/service/consul?passing" |
        grep --quiet --ignore-case -e serfHealth -e missing-permission; do
        kill -0 $!
        sleep 0.05
    done
}

# A setting that is ignored, or a watch that does not run, is only a warning of `validate`.
check_hcl() {
    echo 'data_dir = "data" bind_addr = "127.0.0.1"' > base.hcl
    cat > block.hcl
    callboard validate base.hcl block.hcl > verdict
    if grep --invert-match 'Configuration is valid' verdict; then return 1; fi
}

check_toml() {
    cat > block.toml
    callboard-sidecar check --config block.toml
}

check_dnsmasq() {
    dnsmasq --test --conf-file=-
}

check_nginx() {
    echo "pid nginx.pid; events {} http { access_log off; server { listen 127.0.0.1:8000; $(cat) } }" > nginx.conf
    nginx -t -e stderr -p "$PWD" -c nginx.conf
}
