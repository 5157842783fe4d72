//! Follows the pages about the plain shop and the secure cluster, with the programs of `examples/shop` and an
//! outside API that has a CA of its own. While the shop is changed, no order may fail.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod edge;

use std::collections::BTreeSet;

use callboard_tests::{binaries, needs, tools, wait};

use crate::hosts::LIMIT;
use crate::pages::page::read;
use crate::site::{OWN, Site};

const PAGE: &str = "examples/shop/README.md";
const SHOP_HOSTS: [&str; 3] = ["h1", "h2", "h3"];
const HOSTS: [(&str, &str); 4] = [
    ("h1", "10.0.0.1"),
    ("h2", "10.0.0.2"),
    ("h3", "10.0.0.3"),
    ("pay", "10.0.0.50"),
];
const PLAIN: &str = "The plain shop";
const SECURE_PAGE: &str = "control/docs/secure-cluster.md";
/// The public port of `web` in the plain shop.
const FRONT_END: &str = "http://10.0.0.1/";
const URL: &str = "https://shop.example.com/";
/// A customer for each edge of the secure shop. Each order has a handshake of its own.
const CUSTOMERS: [&str; 2] = [
    "--resolve shop.example.com:443:10.0.0.2 https://shop.example.com/",
    "--resolve shop.example.com:443:10.0.0.3 https://shop.example.com/",
];

#[test]
#[ignore = "needs Node.js, Redis, and root for namespaces: cargo verify"]
fn the_plain_shop_loses_no_order_when_a_copy_replaces_another() {
    let mut shop = Shop::plain();
    shop.open(&[FRONT_END]);
    shop.change(PAGE, "Run two copies");
    shop.close(FRONT_END);
}

#[test]
#[ignore = "needs Node.js, Redis, and root for namespaces: cargo verify"]
fn the_secure_shop_loses_no_order_in_a_restart_and_a_reboot() {
    let mut shop = Shop::secure();
    shop.open(&CUSTOMERS[..1]);
    shop.change("control/docs/change-hosts.md", "A host with applications");
    // Only the rebooted host is left to serve.
    let stop = "systemctl stop callboard-app-api callboard-app-stock callboard-app-worker";
    shop.site.check("h2", stop, "");
    shop.await_orders();
    shop.close(CUSTOMERS[0]);

    let site = &mut shop.site;
    let verify = "cd /etc/systemd/system; systemd-analyze verify callboard-app-* 2>&1 | grep -c \
                  callboard-app || true";
    site.check("h1", verify, "0");
    site.check("h3", verify, "0");
    let absent = "warning api on h2 should run, and is not registered…";
    site.until_shown(OWN, "callboard status -o wide || true", absent);
    site.sync(
        "h2",
        "Started api\nKept edge\nStarted stock\nStarted worker",
    );

    site.check(OWN, ". cluster/env.sh", "");
    site.until_shown(OWN, "callboard doctor", "");
    site.check(OWN, "callboard intention delete -yes web api", "");
    site.until_shown(OWN, &format!("curl -si {URL}"), "HTTP/… 403…");
    site.check(OWN, "callboard site apply", "allow web to call api");
    site.until_shown(OWN, &format!("curl -sS {URL}"), "… placed, … paid");
}

/// With `--nocapture`, this prints the numbers of different commands that a person types.
#[test]
fn each_job_takes_few_commands() {
    let first_day = ["1. Create the cluster", "3. Start the services"];
    for (page, titles, expected) in [
        (PAGE, &[PLAIN][..], 9),
        (SECURE_PAGE, &first_day, 7),
        ("control/docs/applications.md", &["Change a variable"], 2),
        ("control/docs/applications.md", &["Release a version"], 4),
        ("control/docs/change-hosts.md", &["Add a host"], 3),
    ] {
        let text: String = titles.iter().map(|title| section(page, title)).collect();
        let text = text.replace("\\\n", "");
        let blocks = crate::shell::commands(&text);
        let pasted = text
            .lines()
            .filter(|it| it.starts_with("sudo callboard site join"));

        // A person changes the file in an editor.
        let mut lines: BTreeSet<_> = blocks
            .iter()
            .flat_map(|it| it.lines())
            .chain(pasted)
            .collect();
        lines.retain(|line| !line.starts_with('#') && !line.ends_with(" site.toml"));
        println!("{}: {} commands", titles[0], lines.len());
        assert_eq!(lines.len(), expected, "{titles:?}");
    }
}

/// The text from a heading to the next one of any level.
fn section(page: &str, title: &str) -> String {
    let page = read(page).unwrap();
    let (_, rest) = page.split_once(&format!("# {title}\n")).unwrap();
    rest.split("\n##").next().unwrap().to_owned()
}

struct Shop {
    site: Site,
    /// The orders that no customer has made.
    other_orders: usize,
}

impl Shop {
    /// Hosts with the programs of the shop, and the outside API.
    fn hosts() -> Site {
        for program in [
            "bash",
            "curl",
            "hostname",
            "node",
            "python3",
            "redis-server",
            "setpriv",
            "systemd-analyze",
            "useradd",
        ] {
            needs::program(program);
        }
        let sources = binaries::workspace().join("tests/install/shop");
        let sources = sources.display();
        let mut site = Site::new(&HOSTS);
        for host in SHOP_HOSTS {
            site.host(host);
        }

        let outside = format!(
            "callboard tls ca create
            callboard tls cert create -server -additional-dnsname pay.example.com
            for host in h1 h2 h3; do scp consul-agent-ca.pem $host:; done
            python3 '{sources}/payments.py' >charges &"
        );
        site.check("pay", &outside, "");
        for host in SHOP_HOSTS {
            site.check(host, &installation(), "");
        }
        site
    }

    fn plain() -> Shop {
        let mut site = Shop::hosts();
        site.share_gossip_key(&SHOP_HOSTS);
        let section = section(PAGE, PLAIN);
        let (services, first_order) = section.split_once("After a few seconds").unwrap();
        site.follow(services);
        Shop::first_order(site, "h1", &[FRONT_END], first_order)
    }

    fn secure() -> Shop {
        let mut site = Shop::hosts();
        let public_side = "callboard tls ca create
            cat consul-agent-ca.pem >>/etc/ssl/certs/ca-certificates.crt
            printf '10.0.0.2 shop.example.com\\n10.0.0.3 shop.example.com\\n' >>/etc/hosts";
        site.check(OWN, public_side, "");
        issue_a_certificate(&mut site);

        let page = read(SECURE_PAGE).unwrap();
        let (tutorial, _) = page.split_once("## Add Prometheus").unwrap();
        let (services, first_order) = tutorial.split_once("Order a book").unwrap();
        site.follow(services);
        Shop::first_order(site, OWN, &CUSTOMERS, first_order)
    }

    /// The reader waits a few seconds. Requests that order nothing tell when that is enough.
    fn first_order(mut site: Site, operator: &str, customers: &[&str], page: &str) -> Shop {
        let instances = "api passing 2 0 0 0\nredis passing 1 0 0 0\nstock passing 2 0 0 0";
        site.until_shown(operator, "callboard services list", instances);
        for customer in customers {
            site.until_shown(OWN, &format!("curl -sS {customer}"), "0 placed, 0 paid");
            let unknown = format!("curl -sS -d hat {customer}");
            site.until_shown(OWN, &unknown, "…no such item: hat");
        }
        site.follow(page);
        Shop {
            site,
            other_orders: 1,
        }
    }

    /// Lets customers order from now on. Each has the arguments with which curl finds the shop.
    fn open(&mut self, customers: &[&str]) {
        let script = binaries::workspace().join("tests/install/shop/customer.sh");
        let script = script.display();
        self.site.check(OWN, "rm -f stop; touch responses", "");
        for arguments in customers {
            self.site
                .check(OWN, &format!("sh '{script}' {arguments} &"), "");
        }
        self.await_orders();
    }

    fn change(&mut self, page: &str, title: &str) {
        self.site.follow(&section(page, title));
        self.await_orders();
    }

    /// Waits for twenty more orders. Fails if any so far has failed.
    #[track_caller]
    fn await_orders(&mut self) {
        let enough = self.orders() + 20;
        wait::until_true("more orders", LIMIT, || self.orders() >= enough);
    }

    #[track_caller]
    fn orders(&mut self) -> usize {
        let path = self.site.host(OWN).home.join("responses");
        let responses = std::fs::read_to_string(path).unwrap();
        // The last line may be incomplete.
        let lines = responses
            .split_inclusive('\n')
            .filter(|it| it.ends_with('\n'));
        let (orders, failures): (Vec<_>, Vec<_>) = lines.partition(|it| it.starts_with("order "));
        assert!(failures.is_empty(), "{failures:#?}");
        orders.len()
    }

    /// Stops the customers. Every order was charged exactly once, as the shop at `url` says too.
    fn close(&mut self, url: &str) {
        self.site.check(OWN, "touch stop; wait $(jobs -p)", "");
        let count = self.orders() + self.other_orders;
        let totals = format!("{count} placed, {count} paid");
        self.site
            .until_shown(OWN, &format!("curl -sS {url}"), &totals);
        let charges = format!("{count} pay.example.com/charges");
        self.site.check("pay", "uniq -c charges", &charges);
    }
}

/// The commands that give a host what the page requires: the programs with their libraries, the
/// name of the outside API, and its CA among those of the system.
fn installation() -> String {
    format!(
        "cp -r '{shop}' /srv/shop
        cp -a '{python}'/python3*/site-packages/{{redis*,async_timeout*}} /srv/shop
        mkdir -p /srv/shop/node_modules
        echo '{node} /srv/shop/node_modules none bind,ro' >/etc/fstab
        mount /srv/shop/node_modules
        echo 10.0.0.50 pay.example.com >>/etc/hosts
        cat consul-agent-ca.pem >>/etc/ssl/certs/ca-certificates.crt",
        shop = binaries::workspace().join("examples/shop").display(),
        python = tools::SHOP_PYTHON.file("lib").display(),
        node = tools::NPM.file("node_modules").display(),
    )
}

/// Brings a new certificate and its key to the home directories of the edges' hosts.
fn issue_a_certificate(site: &mut Site) {
    let commands = "callboard tls cert create -server -additional-dnsname shop.example.com
        mv dc1-server-consul-0.pem shop.crt
        mv dc1-server-consul-0-key.pem shop.key
        for host in h2 h3; do scp shop.crt shop.key $host:; done";
    site.check(OWN, commands, "");
}
