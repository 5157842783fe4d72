//! Files as people write them, and their mistakes.

use callboard_proto::site::Unit;

use super::*;

const HOSTS: &str = "[hosts]\nh1 = '10.0.0.1'\nh2 = '10.0.0.2'\n";
/// Its last line is the sixth.
const WEB: &str = "[services.web]\nhosts = ['h1', 'h2']\ncommand = 'app'\n";

fn web_on(host: &str, keys: &str) -> Unit {
    let file = SiteFile::parse(&format!("{HOSTS}{WEB}{keys}")).expect("it has no mistake");
    let unit = file.description.unit("web", host);
    unit.expect("the host has it").clone()
}

#[test]
fn a_host_can_differ_in_any_key() {
    let keys = "version = 1\nworkdir = '/srv/{version}'\nenv = { A = 1, B = true }
        on.h2 = { version = '2', env.B = 'v{version}' }";
    let [one, two] = ["h1", "h2"].map(|host| web_on(host, keys));

    assert_eq!(one.workdir.as_deref(), Some("/srv/1"));
    assert_eq!(two.workdir.as_deref(), Some("/srv/2"));
    assert_eq!(Vec::from_iter(one.env.values()), ["1", "true"]);
    assert_eq!(Vec::from_iter(two.env.values()), ["1", "v2"]);
}

#[test]
fn the_way_in_which_a_file_is_saved_changes_nothing() {
    let plain = format!("{HOSTS}{WEB}");
    let windows = format!("\u{feff}# note\r\n{}", plain.replace('\n', "\r\n"));
    let reordered = format!("{WEB}{HOSTS}").replace("'h1', 'h2'", "'h2', 'h1'");

    let read = |text: &str| SiteFile::parse(text).expect("it is valid").description;
    assert_eq!(read(&windows), read(&plain));
    assert_eq!(read(&reordered), read(&plain));
}

#[test]
fn a_mistake_is_named_with_its_line() {
    for (more, line, part) in [
        ("port = ", 7, ""),
        ("command = 'again'", 7, "duplicate"),
        ("[service.db]", 7, "unknown table"),
        ("version = 1.10", 7, "a text in quotes"),
        ("version = '1,2'", 7, "such as 2.1.0"),
        ("workdir = 'srv'", 7, "begins with /"),
        ("workdir = \"/a\\nUser=root\"", 7, "begins with /"),
        ("workdir = '/srv/{version}'", 7, "needs the key"),
        ("user = 'a b'", 7, "of a user"),
        ("[services.web.env]\nA = 'a'\n1B = 'b'", 9, "env.1B: a name"),
        ("secrets = ['A']\nenv.A = 'a'", 8, "in `secrets` too"),
        ("token_file = '/etc/shadow'", 7, "the unit of the service"),
        ("service.port = 80", 7, "without this table"),
        ("sdk = true\ncheck_http = '/'", 8, "with the SDK has no"),
        ("sdk = true\nupstreams = ['a=80']", 8, "names of services"),
        ("port = 8500", 7, "the control node has the port 8500"),
        ("port = 80\ninbound.listen = ':80'", 8, "port 80 on h1"),
        ("on.h3.version = 2", 7, "none of its `hosts`"),
        ("on.h2.hosts = ['h1']", 7, "cannot differ"),
        ("\non.h2.command = 'a && b'", 8, "no shell runs"),
        ("on.h2.command = 'app --port $PORT'", 7, "no shell runs"),
        ("on.h2.command = 'A=b app'", 7, "belong in `env`"),
        ("on.h2.command = \"a 'b\"", 7, "not closed"),
        (
            "on.h2.command = [\"a\\nUser=root\"]",
            7,
            "control character",
        ),
        ("on.h2.command = []", 7, "empty"),
        ("[services.db]\nhosts = ['h1']", 7, "`command`"),
        ("[services.'../db']", 7, "small letters"),
        ("[services.db]\nhosts = []\ncommand = 'a'", 8, "name a host"),
        ("[edges.e]\nhosts = ['hl']", 8, "no hl; did you mean h1?"),
        ("[edges.web]\nhosts = ['h1']", 7, "has this name too"),
        (
            "inbound.listen = '0.0.0.0:80'\n[edges.e]\nhosts = ['h2']\nacme = 'a@b'\nroutes = ['a=web']",
            7,
            "e has the port 80 on h2",
        ),
    ] {
        let mistake = SiteFile::parse(&format!("{HOSTS}{WEB}{more}")).expect_err(more);
        assert!(
            mistake.line == line && mistake.text.contains(part),
            "{more}: {mistake}"
        );
    }

    for (text, part) in [
        ("", "names no host"),
        ("hosts = ['h1']", "expected a table"),
        ("hosts.h1 = 'h1.example.com'", "IP address"),
        ("hosts = { a = '::1', b = '::1' }", "a has this address"),
        (&"#".repeat(SITE_BYTES_MAX + 1), "more than"),
    ] {
        let mistake = SiteFile::parse(text).expect_err(part);
        assert!(mistake.text.contains(part), "{mistake}");
    }
}

#[test]
fn only_the_ports_behind_a_sidecar_are_closed() {
    for (keys, closed) in [
        ("port = 'auto'", &[][..]),
        (
            "port = 5000\nports = ['a=5001,protocol=tcp']",
            &[5000, 5001],
        ),
        ("port = 5000\ninbound.mesh = false", &[]),
        ("port = 5000\ninbound.listen = '10.0.0.1:5000'", &[]),
        ("port = 5000\nsdk = true", &[]),
    ] {
        assert_eq!(application_ports(&web_on("h1", keys)), closed, "{keys}");
    }
}

#[test]
fn a_name_is_told_from_an_address() {
    for (upstream, is_named, is_privileged) in [
        ("'db'", false, false),
        ("'db=80'", false, true),
        ("'db=[::1]:5432'", false, false),
        ("'db=unix:/run/db'", false, false),
        ("'db=db:5432,tag=a'", true, false),
        ("{ service = 'db', listen = 'db.internal:80' }", true, true),
    ] {
        let unit = web_on("h1", &format!("upstreams = [{upstream}]"));
        assert_eq!(has_fixed_names(&unit), is_named, "{upstream}");
        assert_eq!(has_privileged_port(&unit), is_privileged, "{upstream}");
    }
}
