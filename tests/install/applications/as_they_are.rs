//! Applications that know nothing of Callboard: with a port of their own, a URL in a variable, or a
//! Consul client.

use callboard_tests::{needs, tools};

use super::{AS_CALLER, PAGE, cluster, source};
use crate::pages::page::read;
use crate::site::{OWN, Site};

pub(super) const HEADING: &str = "## A fixed port and a URL";

fn install(site: &mut Site, expected: &str) {
    site.check(OWN, "scp -r h1 h1:", "");
    site.check("h1", "sh h1/services.sh", expected);
}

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
    let web =
        "callboard init -host h1 -service web -workdir /srv/web -- python3 -m http.server {port}
        callboard intention create -allow test shop";
    site.check(OWN, web, "");
    install(&mut site, "Started web");

    let page = read(PAGE).unwrap();
    site.follow(page.split_once(HEADING).unwrap().1);
    let as_caller = AS_CALLER.replace("web", "shop");
    site.until_shown(OWN, &format!("{as_caller} 'curl -fsS $SHOP_URL'"), "hello");
    site.until_shown(OWN, "callboard status", "dc1: healthy …");

    let bypass = "curl -sS 10.0.0.1:5000";
    for step in [
        "true",
        "sh h1/services.sh",
        "systemctl restart callboard-ports",
    ] {
        site.check("h1", step, "");
        site.refused(OWN, bypass, "Failed to connect");
    }

    site.check("h1", "systemctl disable --now callboard-app-shop", "");
    site.check(
        OWN,
        "callboard init -remove -yes -host h1 -service shop",
        "",
    );
    install(
        &mut site,
        "Removed shop\nFixed TCP ports that are closed to other hosts: none",
    );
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
echo "$CONSUL_HTTP_ADDR" >>seen
exec sleep 600
END
        chmod -R a+rX /srv"#,
        tools::CONSUL.program().display()
    );
    site.check("h1", &worker, "");

    let add = "callboard init -host h1 -service lister -worker --";
    site.check(OWN, &format!("{add} sh /srv/bin/worker"), "");
    install(&mut site, "Started lister");
    let seen = "cat /var/lib/callboard-app-lister/seen";
    site.until_shown("h1", seen, "consul\nlister\n127.0.0.1:8500");

    site.check(OWN, &format!("{add} false; scp -r h1 h1:"), "");
    site.refused(
        "h1",
        "sh h1/services.sh",
        "lister has ended right after its start",
    );
}
