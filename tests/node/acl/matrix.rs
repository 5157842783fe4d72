//! Sends every request of the permission table without a token, with an unknown one, and with
//! tokens that may read, write, or write under other names only.
//!
//! Requests run in order on one node, tokens in the order of `Caller::ALL`. A refusal must name the
//! permission of the row. Rows that are left out must not appear in the body; only the header for
//! filtered results may show that they exist.

use std::collections::BTreeSet;

use callboard_tests::conformance::Section;
use callboard_tests::description;
use callboard_tests::http::Reply;
use callboard_tests::node::MANAGEMENT;

use super::rows::Needs::{
    self, DeniedOnly, KnownToken, Nothing, Read, ReadInvalid, Rows, Transaction, Write,
    WriteInvalid,
};
use super::rows::{EXEMPT, table};
use super::world::{Asked, Caller, UNKNOWN_SECRET, World};

/// Response header: rows were left out for want of permission.
const FILTERED_BY_ACLS: &str = "X-Consul-Results-Filtered-By-ACLs";

#[test]
fn every_request_needs_the_permission_of_its_row() {
    let mut page = Section::new(
        "rights",
        "Required permissions",
        &[
            "Operation",
            "Request",
            "Needs",
            "No token",
            "Unknown token",
            "Other names",
            "Read token",
            "Write token",
        ],
    );
    let rows = responses(&World::with_rows());
    for row in &rows {
        page.row(row);
    }
    page.hold();
    let mut page = Section::new("rights", "Exempt operations", &["Operation", "Reason"]);
    for (method, path, why) in EXEMPT {
        page.row([format!("{method} {path}"), (*why).to_owned()]);
    }
    page.hold();
    for asked in [Asked::Agent, Asked::AgentWithoutAcl] {
        for (at_agent, at_server) in responses(&World::with_rows_at(asked)).iter().zip(&rows) {
            assert_eq!(at_agent, at_server, "{asked:?} answers differently");
        }
    }
}

/// Sends every request with every kind of token, and checks the responses. Returns a row of the
/// page for each request.
fn responses(world: &World) -> Vec<Vec<String>> {
    let sessions = world.root("GET", "/v1/session/node/n1", "").json();
    let session = sessions[0]["ID"]
        .as_str()
        .expect("a session has an id")
        .to_owned();
    let intentions = world.root("GET", "/v1/connect/intentions", "").json();
    let intentions = intentions.as_array().expect("intentions are a list");
    let intention = intentions
        .iter()
        .find_map(|row| row["ID"].as_str())
        .expect("one was made by id")
        .to_owned();
    let paths = description::paths(&world.node.http, Some(MANAGEMENT));
    let mut rows = Vec::new();
    let mut wrong = Vec::new();
    for (method, asked, body, needs) in table() {
        let operation = description::template(&paths, asked).unwrap_or(asked);
        let mut row = vec![
            format!("{method} {operation}"),
            (*asked).to_owned(),
            needs.describe(),
        ];
        let mut path = asked
            .replace("{session}", &session)
            .replace("{intention}", &intention);
        if path.contains("{query}") {
            // An earlier row created it.
            let queries = world.root("GET", "/v1/query", "").json();
            path = path.replace(
                "{query}",
                queries[0]["ID"].as_str().expect("there is a query"),
            );
        }
        for caller in Caller::ALL {
            if matches!(needs, DeniedOnly(_)) && matches!(caller, Caller::Reader | Caller::Writer) {
                row.push("not tested".to_owned());
                continue;
            }
            let reply = world.ask(world.secret(caller), method, &path, body);
            if let Err(what) = check(*needs, caller, &reply) {
                wrong.push(format!(
                    "{method} {path} by {caller:?}: {what}, got {} {}",
                    reply.status,
                    reply.text()
                ));
            }
            assert_eq!(
                reply.header("X-Consul-Default-ACL-Policy"),
                Some("deny"),
                "{method} {path}"
            );
            row.push(summary(*needs, &reply));
        }
        rows.push(row);
    }
    assert!(
        wrong.is_empty(),
        "{} responses differ from the table:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    rows
}

/// The response in a few words, for the page.
fn summary(needs: Needs, reply: &Reply) -> String {
    let what = match needs {
        _ if reply.status == 403 && reply.text() == "ACL not found" => ", unknown token",
        Rows(shown, _) if shown != "[]" && reply.text().contains(shown) => ", shown",
        Rows(..) if reply.header(FILTERED_BY_ACLS) == Some("true") => ", rows left out",
        Rows(..) => ", no rows",
        _ => "",
    };
    format!("{}{what}", reply.status)
}

/// Whether the response is what `needs` asks for this caller; else what was expected.
fn check(needs: Needs, caller: Caller, reply: &Reply) -> Result<(), String> {
    let text = reply.text();
    let filtered = reply.header(FILTERED_BY_ACLS) == Some("true");
    if text.contains(UNKNOWN_SECRET) {
        return Err("the response contains a secret".to_owned());
    }
    if caller == Caller::UnknownToken && !matches!(needs, Nothing) {
        return match (reply.status, text.as_str()) {
            (403, "ACL not found") => Ok(()),
            _ => Err("expected 403 ACL not found".to_owned()),
        };
    }
    match needs {
        Nothing | KnownToken if reply.status == 200 => Ok(()),
        Nothing | KnownToken => Err("expected 200".to_owned()),
        Read(right) if caller == Caller::Reader || caller == Caller::Writer => {
            allowed(right, reply)
        }
        Write(right) if caller == Caller::Writer => allowed(right, reply),
        ReadInvalid(_) if caller == Caller::Reader || caller == Caller::Writer => {
            fails_otherwise(reply)
        }
        WriteInvalid(_) if caller == Caller::Writer => fails_otherwise(reply),
        Transaction(_) if caller == Caller::Writer && reply.status == 200 => Ok(()),
        Transaction(right) => {
            if reply.status == 409 && text.contains(right) && caller != Caller::Writer {
                Ok(())
            } else {
                Err(format!(
                    "expected 409 that names {right}, and 200 for the write token"
                ))
            }
        }
        Read(right) | Write(right) | ReadInvalid(right) | WriteInvalid(right)
        | DeniedOnly(right) => {
            let begins = match caller {
                Caller::Anonymous => "Permission denied: anonymous token lacks permission '",
                _ => "Permission denied: token with AccessorID '",
            };
            if reply.status == 403 && text.starts_with(begins) && text.contains(right) {
                Ok(())
            } else {
                Err(format!("expected 403 that names {right}"))
            }
        }
        Rows(shown, hidden) => {
            let sees = caller == Caller::Reader || caller == Caller::Writer;
            if reply.status != 200 && reply.status != 404 {
                return Err("expected 200 or 404".to_owned());
            }
            if sees && (!text.contains(shown) || text.contains(hidden)) {
                return Err(format!("expected {shown} and not {hidden}"));
            }
            if caller == Caller::Anonymous
                && (text.contains(shown) && shown != "[]" || text.contains(hidden))
            {
                return Err(format!("expected neither {shown} nor {hidden}"));
            }
            // The token for other names may see those, but not the first text.
            if caller == Caller::Other && shown != "[]" && text.contains(shown) {
                return Err(format!("expected no {shown}"));
            }
            let must_say_so = caller == Caller::Anonymous && shown != "[]";
            if must_say_so && !filtered {
                Err("expected X-Consul-Results-Filtered-By-ACLs".to_owned())
            } else {
                Ok(())
            }
        }
    }
}

/// An allowed request succeeds. Replacing an instance of another service needs both permissions,
/// and stays refused.
fn allowed(right: &str, reply: &Reply) -> Result<(), String> {
    // `agent/health` reports health by the status code.
    let done = reply.status == 200 || reply.status == 429 || reply.status == 503;
    let replaces_other = right == "on \"" && reply.status == 403;
    if done || replaces_other {
        Ok(())
    } else {
        Err("expected success".to_owned())
    }
}

/// An allowed but invalid request fails, and not for want of permission.
fn fails_otherwise(reply: &Reply) -> Result<(), String> {
    if reply.status >= 400 && !reply.text().starts_with("Permission denied") {
        Ok(())
    } else {
        Err("expected an error other than a missing permission".to_owned())
    }
}

#[test]
fn the_table_covers_every_operation_of_the_api_description() {
    let world = World::new(serde_json::json!({}));
    let paths = description::paths(&world.node.http, Some(MANAGEMENT));
    let rows: BTreeSet<(&str, &str)> = table()
        .filter_map(|(method, path, ..)| Some((*method, description::template(&paths, path)?)))
        .collect();
    let exempt: BTreeSet<(&str, &str)> = EXEMPT
        .iter()
        .map(|(method, path, _)| (*method, *path))
        .collect();
    let mut without = Vec::new();
    for (path, item) in &paths {
        for method in item
            .as_object()
            .expect("a path has operations")
            .keys()
            .map(|verb| verb.to_uppercase())
        {
            let operation = (method.as_str(), path.as_str());
            if !rows.contains(&operation) && !exempt.contains(&operation) {
                without.push(format!("{method} {path}"));
            }
        }
    }
    assert!(
        without.is_empty(),
        "operations without a row in the table or EXEMPT: {without:#?}"
    );
    for operation @ (method, path) in &exempt {
        assert!(
            !rows.contains(operation),
            "{method} {path} is in EXEMPT and in the table"
        );
        assert!(
            paths
                .get(*path)
                .is_some_and(|item| item[method.to_lowercase()].is_object()),
            "{method} {path} is in EXEMPT but not in the API description"
        );
    }
}

#[test]
fn listing_keys_needs_list_permission_if_so_configured() {
    let world = World::new(serde_json::json!({"enable_key_list_policy": true}));
    world.root("PUT", "/v1/kv/a/1", "x");
    let reads = world.token(r#"key_prefix "a/" { policy = "read" }"#);
    let lists = world.token(r#"key_prefix "a/" { policy = "list" }"#);
    for path in ["/v1/kv/a/?keys", "/v1/kv/a/?recurse"] {
        let refused = world.ask(Some(&reads), "GET", path, "");
        assert_eq!(refused.status, 403);
        assert!(
            refused.text().contains(r#"'key:list' on "a/""#),
            "{}",
            refused.text()
        );
        assert_eq!(world.ask(Some(&lists), "GET", path, "").status, 200);
    }
    assert_eq!(world.ask(Some(&reads), "GET", "/v1/kv/a/1", "").status, 200);
}

#[test]
fn default_policy_allow_does_not_open_the_acl_endpoints() {
    let world = World::new(serde_json::json!({"default_policy": "allow"}));
    assert_eq!(world.ask(None, "PUT", "/v1/kv/x", "y").status, 200);
    assert_eq!(world.ask(None, "GET", "/v1/acl/tokens", "").status, 403);
    assert_eq!(world.ask(None, "PUT", "/v1/acl/token", "{}").status, 403);
    assert_eq!(
        world
            .ask(None, "GET", "/v1/kv/x", "")
            .header("X-Consul-Default-ACL-Policy"),
        Some("allow")
    );
}

#[test]
fn the_token_comes_from_the_query_the_header_or_the_bearer_header_in_this_order() {
    let world = World::new(serde_json::json!({}));
    let path = |token: &str| format!("/v1/agent/self?token={token}");
    assert_eq!(
        world
            .ask(Some(UNKNOWN_SECRET), "GET", &path("root"), "")
            .status,
        200,
        "the query parameter comes first"
    );
    assert_eq!(
        world
            .ask(Some("root"), "GET", &path(UNKNOWN_SECRET), "")
            .status,
        403
    );
    let mut connection = callboard_tests::http::Connection::open(world.node.http.address).unwrap();
    let mut status = |headers: &[(&str, &str)]| {
        connection
            .request_with(headers, "GET", "/v1/agent/self", b"")
            .expect("the node responds")
            .status
    };
    assert_eq!(status(&[("Authorization", "Bearer root")]), 200);
    assert_eq!(status(&[("authorization", "bearer root")]), 200);
    assert_eq!(
        status(&[
            ("X-Consul-Token", UNKNOWN_SECRET),
            ("Authorization", "Bearer root")
        ]),
        403
    );
    assert_eq!(status(&[]), 403);
}

#[test]
fn a_registration_cannot_replace_an_instance_of_another_service() {
    let world = World::with_rows();
    let token = world.secret(Caller::Other);
    let reply = world.ask(
        token,
        "PUT",
        "/v1/agent/service/register",
        r#"{"Name": "db", "ID": "web-2"}"#,
    );
    assert_eq!(reply.status, 403);
    assert!(
        reply.text().contains(r#"'service:write' on "web""#),
        "{}",
        reply.text()
    );
    let shown = world.root("GET", "/v1/agent/service/web-2", "").json();
    assert_eq!(shown["Service"], "web");
}
