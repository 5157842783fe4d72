//! Applications that know nothing of Callboard: with a port of their own, a URL in a variable, or a
//! Consul client.

use callboard_tests::{needs, tools};

use super::{AS_CALLER, FILES, cluster, source};
use crate::site::OWN;

const SHOP: &str = "[services.shop]
    hosts = ['h1']
    command = 'gunicorn --config settings.py shop'
    workdir = '/srv/shop'
    port = 5000
    upstreams = ['web']
    env.GREETING_URL = 'http://{sidecar.WEB_ADDR}/?from=shop'";

#[test]
#[ignore = "needs gunicorn, nftables, and root for namespaces: cargo verify"]
fn a_fixed_port_is_closed_for_as_long_as_its_service_exists() {
    needs::program("gunicorn3");
    needs::program("nft");
    let mut site = cluster();
    let files = format!(
        "mkdir -p /srv/shop /srv/web; echo hello >/srv/web/index.html; cp '{}' /srv/shop
        echo 'bind = \"0.0.0.0:5000\"' >/srv/shop/settings.py; chmod -R a+rX /srv",
        source("shop.py")
    );
    site.check("h1", &files, "");
    site.apply(FILES);
    site.apply(SHOP);
    let closed = "Fixed TCP ports that are closed to other hosts: 5000\nStarted shop";
    site.sync("h1", closed);

    site.check(OWN, "callboard intention create -allow test shop", "");
    let as_caller = AS_CALLER.replace("web", "shop");
    site.until_shown(OWN, &format!("{as_caller} 'curl -fsS $SHOP_URL'"), "hello");
    site.until_shown(OWN, "callboard status", "dc1: healthy …");

    let bypass = "curl -sS 10.0.0.1:5000";
    for step in [
        "true",
        "callboard site sync",
        "systemctl restart callboard-ports",
    ] {
        site.check("h1", step, "");
        site.refused(OWN, bypass, "Failed to connect");
    }

    // The running instance keeps its intention until its host has the change.
    let undo = "callboard site show -revision 1 >site.toml; callboard site apply -yes";
    site.check(OWN, undo, "remove shop from h1");
    site.check(OWN, "callboard intention check shop web", "Allowed");
    let opened = "Removed shop\nFixed TCP ports that are closed to other hosts: none";
    site.sync("h1", opened);
    site.refused(OWN, "callboard intention check shop web", "Denied");
    site.check("h1", "python3 -m http.server -d /srv/web 5000 &>log &", "");
    site.until_shown(OWN, bypass, "hello");
}

#[test]
#[ignore = "needs Consul, and root for namespaces: cargo verify"]
fn a_worker_without_upstreams_starts_and_its_consul_client_is_known() {
    let mut site = cluster();
    // The second call has only the token itself, as the clients for Python read it.
    let worker = format!(
        r#"install -D -m 755 '{}' /srv/bin/consul
        cat >/srv/bin/worker <<'END'
set -e
/srv/bin/consul services register -name lister
CONSUL_HTTP_TOKEN_FILE= CONSUL_HTTP_ADDR=https://10.0.0.1:8501 /srv/bin/consul catalog services >seen
echo "$CONSUL_HTTP_ADDR" "$1" >>seen
exec sleep 600
END
        chmod -R a+rX /srv"#,
        tools::CONSUL.program().display()
    );
    site.check("h1", &worker, "");

    site.apply(
        r#"hosts.h1 = '10.0.0.1'
        [services.lister]
        hosts = ['h1']
        command = ['sh', '/srv/bin/worker', '$HOME "5%"']"#,
    );
    site.sync("h1", "Started lister");
    let seen = "cat /var/lib/callboard-app-lister/seen";
    site.until_shown("h1", seen, "consul\nlister\n127.0.0.1:8500 $HOME \"5%\"");

    site.apply("on.h1.command = 'false'");
    let sync = "callboard site sync";
    site.refused("h1", sync, "lister has ended right after its start");
    let failed = "warning lister on h1 should run, and did not start…";
    site.until_shown(OWN, "callboard status -o wide || true", failed);
}
