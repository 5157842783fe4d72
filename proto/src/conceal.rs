//! Takes the parts out of URLs and routes that may be secrets, for readers who could not have set
//! them.

/// What stands for a concealed part.
const HIDDEN: &str = "(hidden)";
/// From this length on, a segment of a path with a digit and a letter is taken for a token.
const TOKEN_LENGTH: usize = 16;

/// Returns a URL, or a path with a query, without its credentials, the values of its query, its
/// fragment, and the segments that look like tokens. The text need not be a valid URL.
#[must_use]
pub fn url(text: &str) -> String {
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, _)) if !scheme.contains(['/', '?']) => text.split_at(scheme.len() + 3),
        _ => ("", text),
    };

    // A password may have any sign, so all before the last `@` goes, unless the URL has a path.
    let is_login = |login: &str| {
        let authority = login.split(['/', '?', '#']).next().unwrap_or_default();
        let port = authority.rsplit_once(':').map(|(_, port)| port);
        authority == login || port.is_some_and(|port| port.parse::<u16>().is_err())
    };
    let (login, rest) = match rest.rsplit_once('@') {
        Some((login, rest)) if is_login(login) => (format!("{HIDDEN}@"), rest),
        _ => match rest.split_once('@') {
            Some((login, rest)) if is_login(login) => (format!("{HIDDEN}@"), rest),
            _ => (String::new(), rest),
        },
    };

    let rest = rest.split('#').next().unwrap_or_default();
    let (address, query) = match rest.split_once('?') {
        Some((address, query)) => (address, format!("?{}", query_names(query))),
        None => (rest, String::new()),
    };
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let segments: Vec<&str> = path.split('/').map(segment).collect();
    format!("{scheme}{login}{host}{}{query}", segments.join("/"))
}

/// Returns a text without the paths of the routes in it. A route is a method and a path, such as
/// `POST /hooks/*`, and was learned from calls.
#[must_use]
pub fn routes(text: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let follows_method = words.last().is_some_and(|last| ends_with_method(last));
        if follows_method && word.starts_with('/') {
            let punctuation = &word[word.trim_end_matches([',', ';', '.', ')', '\'']).len()..];
            words.push(format!("/{HIDDEN}{punctuation}"));
        } else {
            words.push(word.to_owned());
        }
    }
    words.join(" ")
}

fn ends_with_method(word: &str) -> bool {
    word.ends_with(|last: char| last.is_ascii_uppercase() || last == '*')
}

fn query_names(query: &str) -> String {
    let parameters = query
        .split('&')
        .map(|parameter| match parameter.split_once('=') {
            Some((name, _)) => format!("{}={HIDDEN}", segment(name)),
            None => segment(parameter).to_owned(),
        });
    parameters.collect::<Vec<_>>().join("&")
}

fn segment(text: &str) -> &str {
    let has = |class: fn(&u8) -> bool| text.as_bytes().iter().any(class);
    let is_token =
        text.len() >= TOKEN_LENGTH && has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic);
    if is_token { HIDDEN } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_what_tells_where_it_leads() {
        for (given, shown) in [
            ("http://[::1]:80/health/live", "http://[::1]:80/health/live"),
            ("http://u:p@db:80/up", "http://(hidden)@db:80/up"),
            ("http://token@db/@me", "http://(hidden)@db/@me"),
            ("http://db:80/@me", "http://db:80/@me"),
            ("/up?key=a&full", "/up?key=(hidden)&full"),
            ("/up?next=http://u:p@db", "/up?next=(hidden)"),
            (
                "https://a.test/ping/f81d4fae-7dec-11d0#x",
                "https://a.test/ping/(hidden)",
            ),
        ] {
            assert_eq!(url(given), shown);
        }
    }

    #[test]
    fn no_password_stays_whatever_signs_it_has() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let mut signs = || -> String {
                let count = random.usize(..4);
                (0..count)
                    .map(|_| char::from(*random.choice(b"a!#$%&/:;=?@").unwrap()))
                    .collect()
            };
            let given = format!("http://user:x{}SECRET{}@db:80/up", signs(), signs());
            assert!(!url(&given).contains("SECRET"), "{given}: {}", url(&given));
        }
    }

    #[test]
    fn only_the_paths_of_routes_leave_a_text() {
        assert_eq!(
            routes("3 / 4 calls to POST /hooks/a fail, so use 'GET /b'; see /docs"),
            "3 / 4 calls to POST /(hidden) fail, so use 'GET /(hidden)'; see /docs"
        );
    }
}
