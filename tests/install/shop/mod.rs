//! Follows both halves of the page about the shop, with the programs of `examples/shop` and an
//! outside API that has a CA of its own. While the shop is changed, no order may fail.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod edge;

use callboard_tests::{binaries, needs, tools, wait};

use crate::hosts::LIMIT;
use crate::pages::page::read;
use crate::site::{OWN, Site, steps};

const PAGE: &str = "sidecar/docs/shop.md";
const SHOP_HOSTS: [&str; 3] = ["h1", "h2", "h3"];
const HOSTS: [(&str, &str); 4] = [
    ("h1", "10.0.0.1"),
    ("h2", "10.0.0.2"),
    ("h3", "10.0.0.3"),
    ("pay", "10.0.0.50"),
];
const PLAIN: &str = "The plain shop";
const SECURE: &str = "The secure shop";
/// The public port of `web`.
const FRONT_END: &str = "http://10.0.0.1/";

#[test]
#[ignore = "needs Node.js, Redis, and root for namespaces: cargo verify"]
fn the_plain_shop_loses_no_order_when_a_copy_replaces_another() {
    let mut shop = Shop::build(PLAIN);
    shop.open(&[FRONT_END]);
    shop.change("Run two copies");
    shop.close(FRONT_END);
}

#[test]
#[ignore = "needs Node.js, Redis, and root for namespaces: cargo verify"]
fn the_secure_shop_loses_no_order_in_a_restart_and_a_reboot() {
    let mut shop = Shop::build(SECURE);
    shop.open(&[FRONT_END]);
    shop.change("Restart a service");
    shop.change("Reboot a host");
    // Only the rebooted host is left to serve.
    let stop = "systemctl stop callboard-app-api callboard-app-stock callboard-app-worker";
    shop.site.check("h2", stop, "");
    shop.await_orders();
    shop.close(FRONT_END);

    let site = &mut shop.site;
    let verify = "cd /etc/systemd/system; systemd-analyze verify callboard-app-* 2>&1 | grep -c \
                  callboard-app || true";
    site.check("h1", verify, "0");
    site.check("h3", verify, "0");
    site.until_shown(OWN, "callboard doctor", "");
    site.check(OWN, "callboard intention delete -yes web api", "");
    site.until_shown(OWN, "curl -si http://10.0.0.1/", "HTTP/1.1 403 …");
}

/// The page states these numbers.
#[test]
fn the_shop_takes_9_commands_and_the_secure_one_15() {
    for (title, distinct, typed) in [(PLAIN, 9, 14), (SECURE, 15, 25)] {
        let section = section(PAGE, title).replace("\\\n", "");
        let typed_lines = steps(&section)
            .iter()
            .map(|step| step.commands.lines().count())
            .sum::<usize>();
        let blocks = crate::shell::commands(&section);
        let lines = blocks.iter().flat_map(|block| block.lines());
        let distinct_lines = lines.filter(|line| !line.starts_with('#')).count();

        println!("{title}: {distinct_lines} commands, {typed_lines} with each host counted");
        assert_eq!((distinct_lines, typed_lines), (distinct, typed), "{title}");
        let stated = format!("{distinct} commands, or {typed} if");
        assert!(section.contains(&stated), "{title}");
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
    /// Follows the section that builds the shop.
    fn build(title: &str) -> Shop {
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

        // The reader waits a few seconds. Requests that order nothing tell when that is enough.
        let section = section(PAGE, title);
        let (services, first_order) = section.split_once("After a few seconds").unwrap();
        if title == PLAIN {
            site.share_gossip_key(&SHOP_HOSTS);
        }
        site.follow(services);
        let operator = if title == PLAIN { "h1" } else { OWN };
        let instances = "api passing 2 0 0 0\nredis passing 1 0 0 0\nstock passing 2 0 0 0";
        site.until_shown(operator, "callboard services list", instances);
        site.until_shown(OWN, "curl -sS http://10.0.0.1/", "0 placed, 0 paid");
        site.until_shown(
            OWN,
            "curl -sS -d hat http://10.0.0.1/",
            "…no such item: hat",
        );
        site.follow(first_order);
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

    fn change(&mut self, title: &str) {
        self.site.follow(&section(PAGE, title));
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
