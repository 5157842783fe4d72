//! A denied path stays denied, however the application reads the path that it receives.

use callboard_proto::enforce::normal_path;
use http::{Request, Uri};
use serde_json::{Value, json};
use url::Url;

use super::{Action, RbacPolicy};
use crate::route::{CallView, Spelling};

const SEPARATORS: [&str; 9] = ["/", "/", "/", "//", "///", "\\", "/\\", "%2F", "/%5c"];
const SEGMENTS: [&str; 13] = [
    "admin", "admin", "Admin", "%61dmin", "admin;a", "x", "x", "u@x:80", "[::1]", "", ".", "..",
    "%2e%2E",
];

/// Denies the requests that match `http`, and allows the others.
fn denying(http: &Value) -> RbacPolicy {
    let row = json!({"SourceName": "a", "Permissions": [{"Action": "deny", "HTTP": http}]});
    RbacPolicy::new(&[serde_json::from_value(row).unwrap()], Action::Allow)
}

fn random_path(random: &mut fastrand::Rng) -> String {
    let mut path = String::from("/");
    for position in 0..random.usize(1..5) {
        if position > 0 || random.bool() {
            path.push_str(random.choice(SEPARATORS).unwrap());
        }
        path.push_str(random.choice(SEGMENTS).unwrap());
    }
    path
}

/// Returns the paths that an application receives: from a service, and from a visitor of an edge.
fn received(policy: &RbacPolicy, path: &str) -> Vec<String> {
    let request = |path: &str| Request::get(path).body(()).unwrap();
    let is_allowed = |path: &str| {
        let request = request(path);
        policy.check("a", Some(&CallView::of(&request))).is_ok()
    };

    let mut paths = Vec::new();
    if is_allowed(path) {
        paths.push(normal_path(path, false).into_owned());
    }

    let merged: Uri = normal_path(path, true).parse().unwrap();
    if is_allowed(merged.path()) {
        let is_spelled = Spelling::new(&merged, path).is_some()
            && policy.allows_as_spelled("a", &CallView::of(&request(path)));
        paths.push(if is_spelled { path } else { merged.path() }.to_owned());
    }
    paths
}

/// Returns the resources that applications take a path for.
fn readings(path: &str) -> Vec<String> {
    let base = Url::parse("http://base.test").unwrap();
    let mut paths = vec![path.to_owned(), decoded(path)];
    for text in paths.clone() {
        // An application cannot serve a target that its parser refuses.
        paths.extend(base.join(&text).map(|url| url.path().to_owned()));
    }

    let lenient: Vec<String> = paths.iter().map(|path| lenient(path)).collect();
    let routed: Vec<String> = lenient.iter().map(|path| routed(path)).collect();
    [paths, lenient, routed].concat()
}

fn decoded(path: &str) -> String {
    let escapes = [("%2F", "/"), ("%5c", "\\"), ("%61", "a")];
    let decode = |path: String, (escape, sign)| path.replace(escape, sign);
    escapes.into_iter().fold(path.to_owned(), decode)
}

/// Reads a path as a server that decodes it, drops parameters and merges slashes.
fn lenient(path: &str) -> String {
    normal_path(&decoded(path).replace(";a", ""), true).into_owned()
}

/// Reads a path as a router that ignores its case, and a slash at its end.
fn routed(path: &str) -> String {
    let trimmed = path.strip_suffix('/').filter(|rest| !rest.is_empty());
    trimmed.unwrap_or(path).to_ascii_lowercase()
}

#[test]
fn no_reading_of_a_received_path_is_denied() {
    type IsDenied = fn(&str) -> bool;
    let denials: [(Value, IsDenied); 5] = [
        (json!({"PathExact": "/"}), |path| path == "/"),
        (json!({"PathExact": "/admin"}), |path| path == "/admin"),
        (json!({"PathExact": "/x/admin"}), |path| path == "/x/admin"),
        (json!({"PathPrefix": "/admin"}), |path| {
            path.starts_with("/admin")
        }),
        (json!({"PathRegex": "/admin/.+"}), |path| {
            path.strip_prefix("/admin/")
                .is_some_and(|rest| !rest.is_empty())
        }),
    ];

    for (http, is_denied) in denials {
        let policy = denying(&http);
        let mut random = fastrand::Rng::with_seed(1);
        let mut allowed = 0;

        for _ in 0..5_000 {
            let sent = random_path(&mut random);
            for path in received(&policy, &sent) {
                allowed += 1;
                for reading in readings(&path) {
                    assert!(
                        !is_denied(&reading),
                        "{http}: {sent} arrives as {path}, read as {reading}"
                    );
                }
            }
        }
        assert!(allowed > 2_500, "{http} allows only {allowed}");
    }
}

#[test]
fn an_allowed_path_arrives_as_it_was_sent() {
    let policy = denying(&json!({"PathPrefix": "/admin"}));
    for path in ["/a//b", "//a/b", "/x//admin", "//x/y/admin"] {
        assert_eq!(received(&policy, path), [path, path]);
    }
}
