//! Settings from environment variables: Callboard's own, then those of Consul's clients.
//!
//! The only reader of these variables: the SDK, the sidecar and the command line use it, so that a
//! setting such as TLS never applies to one of them alone.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use callboard_proto::api::query::parse_bool;
use callboard_proto::duration::GoDuration;
use tracing::warn;

use super::builder::{ClientBuilder, SERVER_DEFAULT, SERVICE_ACCOUNT_TOKEN};
use crate::app_variable::AppVariable;
use crate::error::Error;
use crate::net::TokenFile;

/// Reads one variable.
type Read<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The prefixes of the variables, in the order of their precedence.
const PREFIXES: [&str; 2] = ["CALLBOARD", "CONSUL"];

/// Why the environment cannot be used.
#[derive(Debug, thiserror::Error)]
enum EnvironmentError {
    #[error("…_{name} is {text:?}; accepted: true, false")]
    NotBoolean { name: &'static str, text: String },
    #[error("…_{name} is {text:?}; accepted: a duration such as 30s")]
    NotDuration { name: &'static str, text: String },
    #[error("CALLBOARD_APP_NODE needs CALLBOARD_APP_NODE_ADDRESS")]
    NodeWithoutAddress,
    /// With the message of [`TokenFile::open`].
    #[error("{0}")]
    TokenFile(String),
}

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
    /// | `…_HTTP2_PING` | [`Self::http2_ping`], such as `30s` |
    ///
    /// These describe the application: `CALLBOARD_APP_DATACENTER`,
    /// `CALLBOARD_APP_CACHE_DIR`, `CALLBOARD_APP_AUTH_METHOD` and
    /// `CALLBOARD_APP_BEARER_TOKEN_FILE` for a [login](Self::login),
    /// `CALLBOARD_APP_NODE` and `CALLBOARD_APP_NODE_ADDRESS`. [`crate::Service::or_env`]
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

    /// As [`Self::from_env`], with a function that reads the variables.
    fn from_variables(read: Read<'_>) -> Self {
        let mut builder = Self::default().or_variables(read);

        let application = |name| AppVariable::find(read, name).map(|found| found.value);
        builder.datacenter = application("DATACENTER");
        builder.cache_dir = application("CACHE_DIR").map(PathBuf::from);
        if let Some(method) = application("AUTH_METHOD") {
            let file = application("BEARER_TOKEN_FILE");
            builder = builder.login(method, file.as_deref().unwrap_or(SERVICE_ACCOUNT_TOKEN));
        }

        let Some(node) = application("NODE") else {
            return builder;
        };
        // Without an address of its own, the node has that of the instance.
        match application("NODE_ADDRESS").or_else(|| application("ADDRESS")) {
            Some(address) => builder.node(node, address),
            None => builder.refuse(&EnvironmentError::NodeWithoutAddress),
        }
    }

    /// As [`Self::or_env`], with a function that reads the variables.
    fn or_variables(mut self, read: Read<'_>) -> Self {
        match self.fill_in(read) {
            Ok(()) => self,
            Err(error) => self.refuse(&error),
        }
    }

    /// Fills in the settings that the application has not set from environment variables, as
    /// Consul's clients do. Names such as `HTTP_ADDR` are looked up with the prefix `CALLBOARD_` or
    /// `CONSUL_`. `read` returns the value of one variable.
    fn fill_in(&mut self, read: Read<'_>) -> Result<(), EnvironmentError> {
        let requires_tls = flag(read, "HTTP_SSL")?.unwrap_or(false);
        let verifies = flag(read, "HTTP_SSL_VERIFY")?.unwrap_or(true);
        let reports_traffic = flag(read, "REPORT_TRAFFIC")?;

        self.report_traffic = self.report_traffic.or(reports_traffic);
        fill(&mut self.caller, read, "CALLER");
        self.http2_ping = self.http2_ping.or(duration(read, "HTTP2_PING")?);

        if self.servers.is_empty()
            && let Some(list) = setting(read, "HTTP_ADDR")
        {
            let servers = list.split(',').map(str::trim);
            self.servers
                .extend(servers.filter(|text| !text.is_empty()).map(String::from));
        }
        if requires_tls {
            self.require_tls();
        }

        fill(&mut self.tls.ca_file, read, "CACERT");
        fill(&mut self.tls.ca_path, read, "CAPATH");
        fill(&mut self.tls.client_cert, read, "CLIENT_CERT");
        fill(&mut self.tls.client_key, read, "CLIENT_KEY");
        fill(&mut self.tls.server_name, read, "TLS_SERVER_NAME");
        // The variable can switch verification off, but not on again.
        self.tls.verify &= verifies;

        if self.authorization.is_none() {
            self.authorization = setting(read, "HTTP_AUTH").map(|auth| basic_credentials(&auth));
        }
        warn_about_ignored_variables(read);

        if self.token.is_none() {
            let (token, file) = token(read)?;
            self.token = token;
            // Keep a token file that the application has set, even if it contains no token yet.
            if self.token_file.is_none() {
                self.token_file = file.map(Arc::new);
            }
        }
        Ok(())
    }

    /// Makes every server an `https://` one, including the default server.
    fn require_tls(&mut self) {
        if self.servers.is_empty() {
            self.servers.push(SERVER_DEFAULT.to_owned());
        }
        for server in &mut self.servers {
            *server = with_https(server);
        }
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
            Err(message) => self.refuse(&EnvironmentError::TokenFile(message)),
        }
    }

    /// Notes why the settings cannot be used. [`Self::build`] reports the first such error.
    fn refuse(mut self, error: &EnvironmentError) -> Self {
        self.environment.get_or_insert_with(|| error.to_string());
        self
    }
}

/// Reads a variable of this process.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Reads the variable `PREFIX_NAME`. An empty one counts as unset.
fn prefixed(read: Read<'_>, prefix: &str, name: &str) -> Option<String> {
    read(&format!("{prefix}_{name}")).filter(|text| !text.is_empty())
}

/// Reads `CALLBOARD_NAME`, or else `CONSUL_NAME`.
fn setting(read: Read<'_>, name: &str) -> Option<String> {
    PREFIXES
        .into_iter()
        .find_map(|prefix| prefixed(read, prefix, name))
}

/// Reads a [`setting`] that is true or false.
fn flag(read: Read<'_>, name: &'static str) -> Result<Option<bool>, EnvironmentError> {
    let Some(text) = setting(read, name) else {
        return Ok(None);
    };
    match parse_bool(&text) {
        Some(value) => Ok(Some(value)),
        None => Err(EnvironmentError::NotBoolean { name, text }),
    }
}

/// Reads a [`setting`] that is a duration.
fn duration(read: Read<'_>, name: &'static str) -> Result<Option<Duration>, EnvironmentError> {
    let Some(text) = setting(read, name) else {
        return Ok(None);
    };
    match GoDuration::parse(&text).ok().and_then(GoDuration::positive) {
        Some(duration) => Ok(Some(duration)),
        None => Err(EnvironmentError::NotDuration { name, text }),
    }
}

/// Reads a [`setting`] into a field, unless the field is set.
fn fill<T: From<String>>(field: &mut Option<T>, read: Read<'_>, name: &str) {
    if field.is_none() {
        *field = setting(read, name).map(T::from);
    }
}

fn warn_about_ignored_variables(read: Read<'_>) {
    for name in ["NAMESPACE", "PARTITION"] {
        if let Some(value) = setting(read, name)
            && value != "default"
        {
            warn!(
                name,
                value,
                "environment variable ignored: there is only the default namespace and partition"
            );
        }
    }
}

/// Returns the name of the variable from which [`ClientBuilder::or_env`] takes a setting:
/// `HTTP_ADDR` may be set by `CALLBOARD_HTTP_ADDR` or `CONSUL_HTTP_ADDR`.
#[must_use]
pub fn variable_in_use(setting: &str) -> Option<String> {
    let names = PREFIXES.map(|prefix| format!("{prefix}_{setting}"));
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
    token(&variable).map_err(|error| Error::Config {
        setting: "environment",
        reason: error.to_string(),
    })
}

/// Returns the token and the file to follow. A token file takes precedence over a token with the
/// same prefix, and Callboard's variables over Consul's.
fn token(read: Read<'_>) -> Result<(Option<String>, Option<TokenFile>), EnvironmentError> {
    // An empty file is followed too, because a token may be written to it later.
    let mut empty_file = None;

    for prefix in PREFIXES {
        let file = prefixed(read, prefix, "HTTP_TOKEN_FILE")
            .map(|path| TokenFile::open(Path::new(&path)))
            .transpose()
            .map_err(EnvironmentError::TokenFile)?;

        let in_file = file.as_ref().and_then(TokenFile::token);
        if let Some(token) = in_file.or_else(|| prefixed(read, prefix, "HTTP_TOKEN")) {
            return Ok((Some(token), file.or(empty_file)));
        }
        empty_file = empty_file.or(file);
    }

    Ok((None, empty_file))
}

/// Returns the address with `https://`. A token must not travel in clear text when TLS was
/// requested.
fn with_https(server: &str) -> String {
    match server.split_once("://") {
        None => format!("https://{server}"),
        Some(("http", rest)) => format!("https://{rest}"),
        Some(_) => server.to_owned(),
    }
}

/// Returns the `Authorization` header for `USER:PASSWORD`, or for `USER` with an empty password.
fn basic_credentials(auth: &str) -> String {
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
            ("CALLBOARD_APP_NODE", "n1"),
            ("CALLBOARD_APP_NODE_ADDRESS", "10.0.0.1"),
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
                .contains("CALLBOARD_APP_NODE_ADDRESS")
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
