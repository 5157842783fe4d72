//! Settings from environment variables: Callboard's own, then those of Consul's clients.
//!
//! The only reader of these variables: the SDK, the sidecar and the command line use it, so that a
//! setting such as TLS never applies to one of them alone.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_proto::api::query::parse_bool;
use tracing::warn;

use super::builder::{ClientBuilder, SERVER_DEFAULT, SERVICE_ACCOUNT_TOKEN};
use crate::error::Error;
use crate::net::TokenFile;

/// Reads one variable.
type Read<'a> = &'a dyn Fn(&str) -> Option<String>;

impl ClientBuilder {
    /// Reads the settings from the environment. `CALLBOARD_…` takes precedence over `CONSUL_…`:
    ///
    /// | Variable | Setting |
    /// | --- | --- |
    /// | `…_HTTP_ADDR` | the servers, separated by commas |
    /// | `…_HTTP_TOKEN_FILE`, `…_HTTP_TOKEN` | the ACL token; the file takes precedence, and is [followed](Self::token_file) |
    /// | `…_HTTP_AUTH` | `USER:PASSWORD` for a proxy in front of the servers |
    /// | `…_HTTP_SSL` | `true`: every server is reached by TLS, also one that is given as `http://` |
    /// | `…_HTTP_SSL_VERIFY` | `false`: the servers' certificates are not verified |
    /// | `…_CACERT`, `…_CAPATH`, `…_CLIENT_CERT`, `…_CLIENT_KEY`, `…_TLS_SERVER_NAME` | [`crate::http::TlsOptions`] |
    /// | `…_REPORT_TRAFFIC`, `…_CALLER` | [`Self::report_traffic`], [`Self::caller`] |
    ///
    /// These are the same as for the sidecar: `CALLBOARD_SIDECAR_DATACENTER`,
    /// `CALLBOARD_SIDECAR_CACHE_DIR`, `CALLBOARD_SIDECAR_AUTH_METHOD` and
    /// `CALLBOARD_SIDECAR_BEARER_TOKEN_FILE` for a [login](Self::login),
    /// `CALLBOARD_SIDECAR_NODE` and `CALLBOARD_SIDECAR_NODE_ADDRESS`. [`crate::Service::or_env`]
    /// reads those of the instance.
    pub fn from_env() -> Self {
        Self::from_variables(&variable)
    }

    /// Fills in the missing settings from the variables for the connection to the servers: the
    /// first table of [`Self::from_env`]. `…_HTTP_SSL` also applies to servers that were set
    /// before.
    pub fn or_env(self) -> Self {
        self.or_variables(&variable)
    }

    fn from_variables(read: Read<'_>) -> Self {
        let mut builder = Self::default().or_variables(read);
        let own =
            |name: &str| read(&format!("CALLBOARD_SIDECAR_{name}")).filter(|text| !text.is_empty());
        builder.datacenter = own("DATACENTER");
        builder.cache_dir = own("CACHE_DIR").map(PathBuf::from);
        if let Some(method) = own("AUTH_METHOD") {
            builder = builder.login(
                method,
                own("BEARER_TOKEN_FILE")
                    .as_deref()
                    .unwrap_or(SERVICE_ACCOUNT_TOKEN),
            );
        }
        match (own("NODE"), own("NODE_ADDRESS").or_else(|| own("ADDRESS"))) {
            (Some(node), Some(address)) => builder.node(node, address),
            (Some(_), None) => builder
                .refuse("CALLBOARD_SIDECAR_NODE needs CALLBOARD_SIDECAR_NODE_ADDRESS".to_owned()),
            (None, _) => builder,
        }
    }

    fn or_variables(mut self, read: Read<'_>) -> Self {
        let either = |name: &str| {
            let filled =
                |prefix: &str| read(&format!("{prefix}_{name}")).filter(|text| !text.is_empty());
            filled("CALLBOARD").or_else(|| filled("CONSUL"))
        };
        let flag = |name: &str| match either(name) {
            None => Ok(None),
            Some(text) => match parse_bool(&text) {
                Some(flag) => Ok(Some(flag)),
                None => Err(format!("…_{name} is {text:?}; accepted: true, false")),
            },
        };
        let (encrypted, verify) = match (flag("HTTP_SSL"), flag("HTTP_SSL_VERIFY")) {
            (Ok(encrypted), Ok(verify)) => (encrypted == Some(true), verify != Some(false)),
            (Err(reason), _) | (_, Err(reason)) => return self.refuse(reason),
        };
        match flag("REPORT_TRAFFIC") {
            Ok(on) => self.report_traffic = self.report_traffic.or(on),
            Err(reason) => return self.refuse(reason),
        }
        self.caller = self.caller.take().or_else(|| either("CALLER"));
        if self.servers.is_empty()
            && let Some(servers) = either("HTTP_ADDR")
        {
            self = self.servers(
                servers
                    .split(',')
                    .map(str::trim)
                    .filter(|text| !text.is_empty()),
            );
        }
        if encrypted {
            if self.servers.is_empty() {
                self = self.server(SERVER_DEFAULT);
            }
            self.servers
                .iter_mut()
                .for_each(|server| *server = encrypt(server));
        }
        let path =
            |set: Option<PathBuf>, name: &str| set.or_else(|| either(name).map(PathBuf::from));
        let tls = &mut self.tls;
        tls.ca_file = path(tls.ca_file.take(), "CACERT");
        tls.ca_path = path(tls.ca_path.take(), "CAPATH");
        tls.client_cert = path(tls.client_cert.take(), "CLIENT_CERT");
        tls.client_key = path(tls.client_key.take(), "CLIENT_KEY");
        tls.server_name = tls.server_name.take().or_else(|| either("TLS_SERVER_NAME"));
        tls.verify &= verify;
        if self.authorization.is_none() {
            self.authorization = either("HTTP_AUTH").map(|auth| basic(&auth));
        }
        for name in ["NAMESPACE", "PARTITION"] {
            if let Some(value) = either(name).filter(|value| value != "default") {
                warn!(
                    name,
                    value,
                    "environment variable ignored: there is only the default namespace and \
                     partition"
                );
            }
        }
        if self.token.is_some() {
            return self;
        }
        match token(read) {
            Ok((token, file)) => {
                (self.token, self.token_file) =
                    (token, self.token_file.take().or(file.map(Arc::new)))
            }
            Err(reason) => return self.refuse(reason),
        }
        self
    }

    /// Reads the ACL token of each request from a file. When the file is replaced, the next request
    /// uses the new token. An empty file sets none.
    pub fn token_file(mut self, path: impl AsRef<Path>) -> Self {
        match TokenFile::open(path.as_ref()) {
            Ok(file) => {
                self.token = file.token().or(self.token);
                self.token_file = Some(Arc::new(file));
                self.login = None;
                self
            }
            Err(reason) => self.refuse(reason),
        }
    }

    /// Notes why the settings cannot be used, which [`Self::build`] reports.
    fn refuse(mut self, reason: String) -> Self {
        self.environment.get_or_insert(reason);
        self
    }
}

/// Reads a variable of this process.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Returns the name of the variable from which [`ClientBuilder::or_env`] takes a setting:
/// `HTTP_ADDR` may be set by `CALLBOARD_HTTP_ADDR` or `CONSUL_HTTP_ADDR`.
#[must_use]
pub fn variable_in_use(setting: &str) -> Option<String> {
    let names = ["CALLBOARD", "CONSUL"].map(|prefix| format!("{prefix}_{setting}"));
    names
        .into_iter()
        .find(|name| variable(name).is_some_and(|text| !text.is_empty()))
}

/// Reads the ACL token from the environment, as [`ClientBuilder::from_env`] does.
///
/// # Errors
/// [`Error::Config`] names the file that cannot be read.
pub fn token_from_env() -> Result<Option<String>, Error> {
    token_source_from_env().map(|(token, _)| token)
}

/// Returns the token of [`token_from_env`], and the file that may replace it later.
///
/// # Errors
/// As [`token_from_env`].
pub fn token_source_from_env() -> Result<(Option<String>, Option<TokenFile>), Error> {
    token(&variable).map_err(|reason| Error::Config {
        setting: "environment",
        reason,
    })
}

/// A token file takes precedence over a token with the same prefix, and Callboard's variables over
/// Consul's.
fn token(read: Read<'_>) -> Result<(Option<String>, Option<TokenFile>), String> {
    let mut empty_file = None;
    for prefix in ["CALLBOARD", "CONSUL"] {
        let filled = |name: &str| read(&format!("{prefix}_{name}")).filter(|text| !text.is_empty());
        let file = filled("HTTP_TOKEN_FILE")
            .map(|path| TokenFile::open(Path::new(&path)))
            .transpose()?;
        if let Some(token) = file
            .as_ref()
            .and_then(TokenFile::token)
            .or_else(|| filled("HTTP_TOKEN"))
        {
            return Ok((Some(token), file.or(empty_file)));
        }
        empty_file = empty_file.or(file);
    }
    Ok((None, empty_file))
}

/// Returns the address with `https://`. A token must not travel in clear text when TLS was
/// requested.
fn encrypt(server: &str) -> String {
    match server.split_once("://") {
        None => format!("https://{server}"),
        Some(("http", rest)) => format!("https://{rest}"),
        Some(_) => server.to_owned(),
    }
}

fn basic(auth: &str) -> String {
    let auth = if auth.contains(':') {
        auth.to_owned()
    } else {
        format!("{auth}:")
    };
    format!("Basic {}", STANDARD.encode(auth))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader<'a>(variables: &'a [(&'a str, &'a str)]) -> impl Fn(&str) -> Option<String> + 'a {
        |name| {
            variables
                .iter()
                .find(|(given, _)| *given == name)
                .map(|(_, value)| (*value).to_owned())
        }
    }

    fn from(variables: &[(&str, &str)]) -> ClientBuilder {
        ClientBuilder::from_variables(&reader(variables))
    }

    #[test]
    fn callboard_variables_take_precedence() {
        let builder = from(&[
            ("CALLBOARD_HTTP_ADDR", "a:1, b:2"),
            ("CONSUL_HTTP_ADDR", "c:3"),
            ("CONSUL_HTTP_TOKEN", "t"),
        ]);
        assert_eq!(builder.servers, ["a:1", "b:2"]);
        assert_eq!(builder.token.as_deref(), Some("t"));
        assert_eq!(from(&[("CONSUL_HTTP_ADDR", "c:3")]).servers, ["c:3"]);
        assert!(
            !format!("{builder:?}").contains("\"t\""),
            "the token is not logged"
        );
    }

    #[test]
    fn tls_is_read_from_the_environment() {
        let builder = from(&[
            ("CONSUL_HTTP_ADDR", "a:1,https://b:2,http://c:3,unix:///s"),
            ("CONSUL_HTTP_SSL", "true"),
            ("CONSUL_HTTP_SSL_VERIFY", "false"),
            ("CONSUL_CACERT", "ca.pem"),
            ("CONSUL_TLS_SERVER_NAME", "server.dc1.consul"),
        ]);
        assert_eq!(
            builder.servers,
            ["https://a:1", "https://b:2", "https://c:3", "unix:///s"]
        );
        assert_eq!(builder.tls.ca_file.as_deref(), Some(Path::new("ca.pem")));
        assert_eq!(
            (builder.tls.verify, builder.tls.server_name.as_deref()),
            (false, Some("server.dc1.consul"))
        );
        assert_eq!(
            from(&[("CONSUL_HTTP_SSL", "1")]).servers,
            ["https://127.0.0.1:8500"]
        );
    }

    #[test]
    fn what_the_program_sets_takes_precedence_but_tls_applies_to_it() {
        let variables = [
            ("CONSUL_HTTP_ADDR", "a:1"),
            ("CONSUL_HTTP_SSL", "true"),
            ("CONSUL_HTTP_TOKEN", "t"),
            ("CONSUL_CACERT", "ca.pem"),
            ("CONSUL_CAPATH", "folder"),
        ];
        let tls = crate::http::TlsOptions {
            ca_file: Some("own.pem".into()),
            ..Default::default()
        };
        let builder = ClientBuilder::default()
            .server("http://b:2")
            .token("u")
            .tls(tls);
        let builder = builder.or_variables(&reader(&variables));
        assert_eq!(
            (builder.servers, builder.token.as_deref()),
            (vec!["https://b:2".to_owned()], Some("u"))
        );
        assert_eq!(builder.tls.ca_file.as_deref(), Some(Path::new("own.pem")));
        assert_eq!(builder.tls.ca_path.as_deref(), Some(Path::new("folder")));
    }

    #[test]
    fn a_token_file_takes_precedence_over_a_token() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        std::fs::write(&path, " secret\n").unwrap();
        let file = path.to_str().unwrap();
        let token = |variables: &[(&str, &str)]| token(&reader(variables)).unwrap().0;
        let both = [("CONSUL_HTTP_TOKEN", "t"), ("CONSUL_HTTP_TOKEN_FILE", file)];
        assert_eq!(token(&both).as_deref(), Some("secret"));
        assert_eq!(
            token(&[both[1], ("CALLBOARD_HTTP_TOKEN", "own")]).as_deref(),
            Some("own")
        );
        std::fs::write(&path, "\n").unwrap();
        assert_eq!(
            token(&both).as_deref(),
            Some("t"),
            "an empty file sets no token"
        );
        let missing = from(&[("CONSUL_HTTP_TOKEN_FILE", "/missing")])
            .check()
            .unwrap_err()
            .to_string();
        assert!(missing.contains("/missing"), "{missing}");
    }

    #[test]
    fn a_user_and_a_node_are_read() {
        let auth = |text: &str| from(&[("CONSUL_HTTP_AUTH", text)]).authorization.unwrap();
        assert_eq!(
            (auth("user:pass").as_str(), auth("user").as_str()),
            ("Basic dXNlcjpwYXNz", "Basic dXNlcjo=")
        );
        let node = [
            ("CALLBOARD_SIDECAR_NODE", "n1"),
            ("CALLBOARD_SIDECAR_NODE_ADDRESS", "10.0.0.1"),
        ];
        assert_eq!(
            from(&node).node,
            Some(("n1".to_owned(), "10.0.0.1".to_owned()))
        );
        assert!(
            from(&node[..1])
                .check()
                .unwrap_err()
                .to_string()
                .contains("CALLBOARD_SIDECAR_NODE_ADDRESS")
        );
    }

    #[test]
    fn an_invalid_variable_is_named() {
        let text = from(&[("CONSUL_HTTP_SSL", "perhaps")])
            .check()
            .unwrap_err()
            .to_string();
        assert!(
            text.contains("HTTP_SSL") && text.contains("accepted: true, false"),
            "{text}"
        );
    }
}
