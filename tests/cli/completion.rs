//! Completion in bash: commands, flags, and names from the agent.

use crate::shop::Shop;

#[test]
fn bash_completes_commands_flags_and_live_names() {
    let shop = Shop::open();
    let _ = shop.node.http.put("/v1/kv/odd/a%20$(b)", "").ok();
    shop.check("callboard completion bash > script", &[]);
    let cases: [(&str, &[&str]); 12] = [
        ("doc", &["doctor"]),
        ("kv d", &["delete", "diff"]),
        ("kv delete -re", &["-recurse"]),
        ("services list -o w", &["wide"]),
        ("services get ", &["cart", "consul", "db", "web"]),
        ("services drain -wait 5s -yes w", &["web-1", "web-2"]),
        ("checks list --node=d", &["db1", "db2"]),
        ("checks get service:w", &["web-1", "web-2"]),
        ("kv get app/", &["app/db/", "app/limit"]),
        ("kv get odd/", &[r"odd/a\ \$\(b\)"]),
        ("acl token create -policy-name g", &["global-management"]),
        ("services get -token mistyped ", &[]),
    ];
    for (line, expected) in cases {
        let word = line.rsplit([' ', '=', ':']).next().unwrap_or_default();
        let script = format!(
            r#". ./script; compopt() {{ :; }}; COMP_LINE='callboard {line}'; COMP_POINT=${{#COMP_LINE}}
               _callboard callboard '{word}'; for word in "${{COMPREPLY[@]}}"; do echo "$word"; done"#
        );
        shop.check(&script, expected);
    }
}
