//! Serves the embedded web console: a page for every view, and its files. The page uses only the
//! public API.
//!
//! The files are in `control/api/console`. Debug builds read them from there at each request, so
//! that a change needs only a reload.

use std::hash::Hasher as _;
use std::path::{Component, Path};
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use include_dir::{Dir, include_dir};
use regex::{Captures, Regex};
use twox_hash::XxHash3_64;

static FILES: Dir<'static> = include_dir!("$CARGO_MANIFEST_DIR/console");

/// The directory of the files in the URL. Its next part is [`VERSION`], so browsers may keep them
/// forever.
const ASSETS: &str = "assets/";

/// Identifies the content of all files.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    if cfg!(debug_assertions) {
        return "dev".to_owned();
    }
    let mut hasher = XxHash3_64::with_seed(0);
    add(&FILES, &mut hasher);
    format!("{:016x}", hasher.finish())
});

/// Adds the content of all files below a directory to a hash.
fn add(folder: &Dir<'_>, hasher: &mut XxHash3_64) {
    folder
        .files()
        .for_each(|file| hasher.write(file.contents()));
    folder.dirs().for_each(|folder| add(folder, hasher));
}

fn file(name: &str) -> Option<Bytes> {
    let path = Path::new(name);
    if cfg!(debug_assertions)
        && path
            .components()
            .all(|part| matches!(part, Component::Normal(_)))
    {
        let folder = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/console"));
        if let Ok(content) = std::fs::read(folder.join(path)) {
            return Some(content.into());
        }
    }
    FILES
        .get_file(path)
        .map(|file| Bytes::from_static(file.contents()))
}

/// Responds to a path below `/ui/`.
pub(crate) fn respond(path: &str) -> Response<Bytes> {
    match path
        .strip_prefix(ASSETS)
        .and_then(|rest| rest.split_once('/'))
    {
        Some((version, name)) => asset(version, name),
        None => page(path),
    }
}

/// Serves a file of the web console. `version` is the console's version that the URL names.
fn asset(version: &str, name: &str) -> Response<Bytes> {
    let Some(content) = file(name) else {
        return failure(
            StatusCode::NOT_FOUND,
            format!("the console has no file {name:?}"),
        );
    };

    let kind = match name.rsplit_once('.') {
        Some((_, "js" | "mjs")) => "text/javascript; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        Some((_, "html")) => "text/html; charset=utf-8",
        _ => "text/plain; charset=utf-8",
    };

    // A file may be cached forever only under the version that it belongs to.
    let lasting = !cfg!(debug_assertions) && version == *VERSION;
    let cache = if lasting {
        "public, max-age=31536000, immutable"
    } else {
        "no-cache"
    };

    // Vendored scripts end with `.mjs`, and are served unchanged.
    let is_own_script = Path::new(name).extension().is_some_and(|kind| kind == "js");
    let content = if is_own_script {
        without_comments(&String::from_utf8_lossy(&content)).into()
    } else {
        content
    };
    answer(kind, cache, content)
}

/// Removes `/** */` comments and lines of `//` comments, which are mostly types. Lines keep their
/// numbers. This is no parser: the console's own scripts have neither in a string.
fn without_comments(script: &str) -> String {
    static COMMENT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?m)^ *// .*|/\*\*[ \n](?s:.*?)\*/").expect("the pattern is valid")
    });
    COMMENT
        .replace_all(script, |comment: &Captures<'_>| {
            "\n".repeat(comment[0].matches('\n').count())
        })
        .into_owned()
}

/// The page of every view: its scripts read the view from the URL. All its links are relative, so
/// it also works below another path, at a reverse proxy.
fn page(view: &str) -> Response<Bytes> {
    let Some(page) = file("index.html") else {
        return failure(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the files of the console are missing".to_owned(),
        );
    };
    let base = format!(
        "{}{ASSETS}{}/",
        "../".repeat(view.matches('/').count()),
        *VERSION
    );
    let text = String::from_utf8_lossy(&page).replace("{base}", &base);
    let policy = policy(&text);
    let mut response = answer("text/html; charset=utf-8", "no-cache", text.into());
    response
        .headers_mut()
        .insert(CONTENT_SECURITY_POLICY, policy);
    response
}

/// The content security policy allows only files of this server, and the import map of the page,
/// which browsers accept only inline. The map is allowed by its hash.
fn policy(page: &str) -> HeaderValue {
    let map = page
        .split_once("<script type=\"importmap\">")
        .and_then(|(_, rest)| rest.split_once("</script>"));
    let hash = ring::digest::digest(
        &ring::digest::SHA256,
        map.map_or("", |(map, _)| map).as_bytes(),
    );
    let policy = format!(
        "default-src 'self'; script-src 'self' 'sha256-{}'; object-src 'none'; base-uri 'self'; \
         form-action 'self'; frame-ancestors 'none'",
        STANDARD.encode(hash)
    );
    HeaderValue::try_from(policy).expect("base64 is valid in a header")
}

fn answer(kind: &'static str, cache: &'static str, content: Bytes) -> Response<Bytes> {
    let tag = format!("W/\"{:016x}\"", XxHash3_64::oneshot(&content));
    let mut response = Response::new(content);
    let mut set = |name: HeaderName, value| response.headers_mut().insert(name, value);
    set(CONTENT_TYPE, HeaderValue::from_static(kind));
    set(CACHE_CONTROL, HeaderValue::from_static(cache));
    set(
        ETAG,
        HeaderValue::try_from(tag).expect("a number is valid in a header"),
    );
    set(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    set(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

fn failure(status: StatusCode, text: String) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_view_finds_its_files() {
        for (view, base) in [
            ("", "assets/dev/"),
            ("dc1/services", "../assets/dev/"),
            ("dc1/services/web", "../../assets/dev/"),
        ] {
            let page = respond(view);
            assert_eq!(page.status(), StatusCode::OK);
            let text = String::from_utf8_lossy(page.body()).into_owned();
            assert!(
                text.contains(&format!("<base href=\"{base}\">")),
                "{view}: {text}"
            );
            assert!(
                page.headers()[CONTENT_SECURITY_POLICY]
                    .to_str()
                    .unwrap()
                    .contains("script-src 'self' 'sha256-")
            );
        }
        let script = respond("assets/dev/shell/main.js");
        assert_eq!(
            script.headers()[CONTENT_TYPE],
            "text/javascript; charset=utf-8"
        );
        for missing in [
            "assets/dev/nothing.js",
            "assets/dev/../Cargo.toml",
            "assets/dev//etc/passwd",
            "assets/dev/lib",
        ] {
            assert_eq!(
                respond(missing).status(),
                StatusCode::NOT_FOUND,
                "{missing}"
            );
        }
    }

    #[test]
    fn scripts_lose_their_comments_and_keep_their_lines() {
        let script =
            "// @ts-check\n/**\n * A.\n */\nf(/** @type {T} */ (x), 'http://a/*b', '**/');";
        assert_eq!(
            without_comments(script),
            "\n\n\n\nf( (x), 'http://a/*b', '**/');"
        );
    }

    #[test]
    fn vendored_files_are_unmodified() {
        let list = String::from_utf8(file("vendor/VENDORED.md").unwrap().to_vec()).unwrap();
        let rows: Vec<(&str, &str)> = list
            .lines()
            .filter_map(|line| {
                line.strip_prefix("| `")?
                    .strip_suffix("` |")?
                    .split_once("` | `")
            })
            .collect();
        let hex = |name: &str| {
            let hash = ring::digest::digest(
                &ring::digest::SHA256,
                &file(&format!("vendor/{name}")).unwrap(),
            );
            data_encoding::HEXLOWER.encode(hash.as_ref())
        };
        for (hash, name) in &rows {
            assert_eq!(hex(name), *hash, "{name}");
        }
        let folders = FILES.get_dir("vendor").unwrap().dirs().flat_map(Dir::files);
        let modules =
            folders.filter(|file| file.path().extension().is_some_and(|kind| kind == "mjs"));
        assert_eq!(
            rows.len(),
            modules.count(),
            "every vendored module is listed"
        );
    }
}
