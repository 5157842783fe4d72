//! Fetches the keys of auth methods with a `JWKSURL`, and keeps them for a while.
//!
//! Only a login causes a fetch: when the keys are old, or none of them has signed its token.
//! A login needs no token, so the fetches of one URL are spaced, and waiting logins share one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use callboard::http::Tls;
use callboard::internal::chain;
use callboard::internal::net::WebClient;
use callboard_cluster::acl::login::{Claims, JwksUrl, JwtMethod, LoginError, PublicKeys};
use callboard_cluster::acl::now;
use http::{Request, Uri};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::warn;

/// The time limit of a fetch.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The part of it in which the addresses of the server are tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The size of a response, in bytes.
const RESPONSE_MAX: usize = 4 << 20;
/// How long fetched keys are trusted without asking again.
const FRESH_FOR: Duration = Duration::from_secs(60);
/// The shortest time between two fetches of one URL.
const PAUSE: Duration = Duration::from_secs(1);
/// How many URLs are remembered.
const REMEMBERED: usize = 256;

/// The fetched keys of this server, by their URL and CA.
pub struct KeySets(Cache<JwksUrl, Arc<KeySet>>);

impl Default for KeySets {
    fn default() -> Self {
        KeySets(Cache::new(REMEMBERED))
    }
}

#[derive(Default)]
struct KeySet {
    last: Mutex<Option<Arc<Fetched>>>,
    /// When the next fetch may begin. It is locked during a fetch.
    next_fetch: tokio::sync::Mutex<Option<Instant>>,
}

/// The result of a fetch.
struct Fetched {
    /// After a failure, the keys from before it.
    keys: Arc<PublicKeys>,
    error: Option<String>,
    /// A login that has arrived by then needs no further fetch.
    as_of: Instant,
}

impl KeySets {
    /// Verifies a bearer token with the keys of an auth method, wherever they are.
    ///
    /// # Errors
    /// See [`LoginError`].
    pub async fn verify(&self, method: &JwtMethod, token: &str) -> Result<Claims, LoginError> {
        let Some(source) = method.jwks_url() else {
            return method.verify(&method.own_keys()?, token, now());
        };
        let arrived = Instant::now();
        let Ok(set) =
            self.0.get_or_insert_with(
                &source,
                || Ok::<_, std::convert::Infallible>(Arc::default()),
            );

        // Without any keys, this still refuses a malformed token before it causes a fetch.
        let fresh = set.last().filter(|last| last.as_of.elapsed() < FRESH_FOR);
        let keys = fresh.map(|last| last.keys.clone()).unwrap_or_default();
        match method.verify(&keys, token, now()) {
            Err(LoginError::UnknownKey) => {}
            verified => return verified,
        }

        let fetched = set.refresh(&source, arrived).await;
        match (method.verify(&fetched.keys, token, now()), &fetched.error) {
            // The token may be valid, so the client should try again.
            (Err(LoginError::UnknownKey), Some(reason)) => Err(LoginError::Settings(format!(
                "fetching the keys of JWKSURL failed: {reason}"
            ))),
            (verified, _) => verified,
        }
    }
}

impl KeySet {
    fn last(&self) -> Option<Arc<Fetched>> {
        self.last.lock().clone()
    }

    /// Fetches the signing keys of a JWT auth method for a login that `arrived` at the given time,
    /// unless a fetch since then already has a result. Fetches begin at least `PAUSE` apart.
    async fn refresh(&self, jwks: &JwksUrl, arrived: Instant) -> Arc<Fetched> {
        // The lock is held during the fetch. The logins that wait for it then share its result.
        let mut next = self.next_fetch.lock().await;
        let last = self.last();
        if let Some(last) = last.as_ref().filter(|last| last.as_of >= arrived) {
            return last.clone();
        }

        // The time of the next fetch is set before this one begins, so that it also holds if the
        // client leaves meanwhile.
        if let Some(next) = *next {
            sleep_until(next).await;
        }
        let begun = Instant::now();
        *next = Some(begun + PAUSE);

        let fetched = Arc::new(match fetch(jwks).await {
            Ok(keys) => Fetched {
                keys: Arc::new(keys),
                error: None,
                as_of: begun,
            },
            Err(reason) => {
                // Any client can cause a fetch, so the same failure is logged only once.
                if last.as_ref().and_then(|last| last.error.as_ref()) != Some(&reason) {
                    warn!(
                        url = jwks.url,
                        reason,
                        "fetching the keys of an auth method failed; keeping the known ones"
                    );
                }
                Fetched {
                    keys: last.map(|last| last.keys.clone()).unwrap_or_default(),
                    error: Some(reason),
                    // The logins that have waited for a server that hangs do not wait again.
                    as_of: Instant::now(),
                }
            }
        });
        *self.last.lock() = Some(fetched.clone());
        fetched
    }
}

/// Validates a URL and its CA, without connecting.
///
/// # Errors
/// Names the setting and what is accepted.
pub fn check(source: &JwksUrl) -> Result<(), String> {
    parse(&source.url)?;
    if let Some(ca) = &source.ca {
        Tls::from_pem(Some(ca), None, None)
            .map_err(|error| format!("JWKSCACert: {}", chain(&error)))?;
    }
    Ok(())
}

/// Splits a URL into its server, with scheme and port, and its path with the query.
fn parse(url: &str) -> Result<(String, String), String> {
    let invalid = || "JWKSURL must be http://HOST/PATH or https://HOST/PATH".to_owned();
    let uri: Uri = url.parse().map_err(|_not_a_url| invalid())?;
    let (scheme, default_port) = match uri.scheme_str() {
        Some("http") => ("http", 80),
        Some("https") => ("https", 443),
        _ => return Err(invalid()),
    };

    let authority = uri.authority().ok_or_else(invalid)?;
    let host = authority.host();
    let port = match authority.port_u16() {
        _ if host.is_empty() || authority.as_str().contains('@') => return Err(invalid()),
        Some(port) => port,
        None if authority.as_str() == host => default_port,
        None => return Err(invalid()),
    };

    let query = uri.query().map(|query| format!("?{query}"));
    let target = format!("{}{}", uri.path(), query.unwrap_or_default());
    Ok((format!("{scheme}://{host}:{port}"), target))
}

async fn fetch(source: &JwksUrl) -> Result<PublicKeys, String> {
    let (server, target) = parse(&source.url)?;
    let is_https = server.starts_with("https:");
    let tls = is_https.then(|| Tls::from_pem(source.ca.as_deref(), None, None));
    let client = WebClient::new(
        tls.transpose().map_err(|error| chain(&error))?,
        CONNECT_TIMEOUT,
    );
    let request = Request::get(server + &target).body(Bytes::new());
    let request = request.map_err(|error| chain(&error))?;

    let response = timeout(TIMEOUT, client.send(request, RESPONSE_MAX, TIMEOUT)).await;
    let response = response.map_err(|_elapsed| format!("no response within {TIMEOUT:?}"))?;
    let response = response.map_err(|error| chain(&*error))?;
    // The body stays out of the reason, which a caller without a token gets.
    if !response.status().is_success() {
        return Err(format!("status {}", response.status()));
    }
    PublicKeys::from_key_set(&response.into_body().map_err(|error| chain(&*error))?)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// A key that was made for tests, and a token that it has signed.
    const KEY: &str = "hqwxS1ffhJdoF6kyCrinCjfwylGKmFlbFM2HWn8BRF0";
    const TOKEN: &str = "eyJhbGciOiJFZERTQSJ9.eyJpYXQiOjEsImV4cCI6OTk5OTk5OTk5OX0.\
        fFbjhDLlYaMXLGJdj67rHfYk_yjY7BTr4EuKhi-Y4ADNLt6KsAO-XZXFKof1yy0Dc8Vg2niagKxMbqRIOL-YBQ";

    /// A server whose response can be changed, and that counts the requests.
    #[derive(Default)]
    struct Issuer {
        body: Mutex<String>,
        requests: AtomicUsize,
    }

    async fn issuer() -> (Arc<Issuer>, JwtMethod) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let issuer = Arc::new(Issuer::default());
        let served = issuer.clone();
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
                served.requests.fetch_add(1, Ordering::Relaxed);
                let response = format!("HTTP/1.0 200 OK\r\n\r\n{}", served.body.lock());
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        let method = JwtMethod::read(&json!({"JWKSURL": url}).to_string()).unwrap();
        (issuer, method)
    }

    async fn let_keys_grow_old() {
        tokio::time::pause();
        tokio::time::advance(FRESH_FOR).await;
        tokio::time::resume();
    }

    #[tokio::test]
    async fn keys_outlast_an_outage_but_not_their_removal() {
        let (issuer, method) = issuer().await;
        let sets = KeySets::default();
        *issuer.body.lock() = json!({"keys": [{"kty": "OKP", "x": KEY}]}).to_string();
        sets.verify(&method, TOKEN).await.unwrap();

        *issuer.body.lock() = "out of order".to_owned();
        let_keys_grow_old().await;
        for _ in 0..3 {
            sets.verify(&method, TOKEN).await.unwrap();
        }
        assert_eq!(issuer.requests.load(Ordering::Relaxed), 2);

        *issuer.body.lock() = json!({"keys": []}).to_string();
        let_keys_grow_old().await;
        let refused = sets.verify(&method, TOKEN).await;
        assert!(matches!(refused, Err(LoginError::UnknownKey)));
    }

    #[tokio::test]
    async fn a_flood_of_logins_shares_its_fetches() {
        let (issuer, method) = issuer().await;
        let sets = KeySets::default();
        *issuer.body.lock() = json!({"keys": []}).to_string();
        assert!(sets.verify(&method, "not a token").await.is_err());
        assert_eq!(issuer.requests.load(Ordering::Relaxed), 0);

        let begun = Instant::now();
        let results = join_all((0..20).map(|_| sets.verify(&method, TOKEN))).await;
        assert!(results.iter().all(Result::is_err));
        assert!(issuer.requests.load(Ordering::Relaxed) <= 2);

        assert!(sets.verify(&method, TOKEN).await.is_err());
        assert!(begun.elapsed() >= PAUSE);
    }

    #[test]
    fn a_url_has_the_ports_of_http() {
        for (url, server, target) in [
            ("http://a", "http://a:80", "/"),
            ("https://a/keys/?b=c", "https://a:443", "/keys/?b=c"),
            ("https://[::1]:4646/keys", "https://[::1]:4646", "/keys"),
        ] {
            assert_eq!(parse(url), Ok((server.to_owned(), target.to_owned())));
        }
        for url in ["a/keys", "unix:///keys", "http://u:p@a/", "http://a:99999/"] {
            assert!(parse(url).is_err(), "{url}");
        }
    }
}
