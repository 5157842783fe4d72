//! Follows the section about `exec`, with PostgreSQL and its clients.

use callboard_tests::needs;

use super::{cluster, source};
use crate::pages::page::read;
use crate::site::OWN;

const PAGE: &str = "sidecar/docs/database.md";

#[test]
#[ignore = "needs PostgreSQL, and root for namespaces: cargo verify"]
fn psql_and_pg_dump_own_the_terminal_and_standard_output() {
    let programs = needs::postgres();
    let programs = programs.display();
    let mut site = cluster();

    let data = format!(
        r#"install -d -o postgres /srv/db; echo secret >/srv/password
        as_owner() {{ (cd /; setpriv --reuid postgres --regid postgres --clear-groups "$@"); }}
        as_owner {programs}/initdb --no-sync -U shop -A scram-sha-256 --pwfile /srv/password /srv/db
        echo 'create database shop' | as_owner {programs}/postgres --single -F -D /srv/db postgres
        echo 'create table orders as select 1' | as_owner {programs}/postgres --single -F -D /srv/db shop"#
    );
    site.check("h1", &data, "");
    site.apply(&format!(
        "hosts.h1 = '10.0.0.1'
        [services.db]
        hosts = ['h1']
        command = \"{programs}/postgres -D /srv/db -k '' -p {{port}}\"
        user = 'postgres'
        port = 'auto'
        inbound.protocol = 'tcp'"
    ));
    let client = format!("export PGPASSWORD=secret PATH={programs}:$PATH");
    site.check(OWN, &client, "");
    site.check("h1", "echo postgres >/etc/callboard/users", "");
    site.sync("h1", "Started db");
    site.until("h1", "journalctl | grep 'ready to accept'");

    // A reader takes a moment, in which the intention reaches the host.
    let page = read(PAGE).unwrap();
    let (_, section) = page.split_once("## Reach it from your computer").unwrap();
    let (intention, clients) = section.split_once("Then run the client").unwrap();
    let psql = "callboard-sidecar exec --service admin --upstream db -- psql -h 127.0.0.1 -p {port} -U shop";
    site.follow(intention);
    site.until(OWN, &format!("{psql} -c ''"));
    site.follow(clients);
    site.check(
        OWN,
        "pg_restore --list shop.dump",
        "… TABLE DATA public orders shop",
    );
    site.check(
        OWN,
        &format!("echo 'select 7' | {psql} -At 2>&1 | xargs"),
        "7",
    );

    let script = source("terminal.py");
    site.check(
        OWN,
        &format!("unset PGPASSWORD; python3 '{script}' {psql} -P pager=off"),
        "",
    );
}
