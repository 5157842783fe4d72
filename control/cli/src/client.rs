//! The connection to an agent: its flags, and requests over the SDK's client.
//!
//! The SDK reads the environment variables. A flag takes precedence over `CALLBOARD_…`, which takes
//! precedence over `CONSUL_…`.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use callboard::http::{Address, ApiResponse as Answer, TlsOptions};
use callboard::internal::ClientExt as _;
use callboard::internal::config::{token_from_env, variable_in_use};
use callboard::{Client, ClientBuilder};
use callboard_proto::api::meta::FILTERED_BY_ACLS;
use callboard_proto::bridge::{BRIDGE, Connection, FORWARDED};
use clap::Args;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Failure, Kind};
use crate::input::file_text;
use crate::output::print_note;
pub(crate) use callboard_common::target::Target;

/// The timeout of requests that do not wait for anything.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// A string that is never printed.
#[derive(Clone)]
pub(crate) struct Secret(pub(super) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl std::str::FromStr for Secret {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

/// Set on each flag, because a heading of the struct would also apply to the arguments that follow
/// it in a command.
const HEADING: &str = "Connection";

/// The flags for the connection to an agent.
#[derive(Debug, Clone, Default, Args)]
pub struct ClientFlags {
    /// Address of the agent: HOST:PORT, http://…, https://… or unix:///PATH [env: CONSUL_HTTP_ADDR]
    /// [default: 127.0.0.1:8500]
    #[arg(long, value_name = "ADDRESS", help_heading = HEADING)]
    http_addr: Option<String>,
    /// ACL token [env: CONSUL_HTTP_TOKEN]
    #[arg(long, help_heading = HEADING)]
    token: Option<Secret>,
    /// File with the ACL token [env: CONSUL_HTTP_TOKEN_FILE]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    token_file: Option<PathBuf>,
    /// Datacenter to query [default: the agent's datacenter]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    datacenter: Option<String>,
    /// Accept a response from any server, not only from the leader
    #[arg(long, help_heading = HEADING)]
    stale: bool,
    /// File with trusted CA certificates, PEM [env: CONSUL_CACERT]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    ca_file: Option<PathBuf>,
    /// Directory with trusted CA certificates [env: CONSUL_CAPATH]
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    ca_path: Option<PathBuf>,
    /// Client certificate, PEM [env: CONSUL_CLIENT_CERT]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    client_cert: Option<PathBuf>,
    /// Private key of the client certificate, PEM [env: CONSUL_CLIENT_KEY]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    client_key: Option<PathBuf>,
    /// Name that the agent's certificate must have [env: CONSUL_TLS_SERVER_NAME]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    tls_server_name: Option<String>,
    /// Only `default` is accepted: there are no namespaces
    #[arg(long, hide = true)]
    namespace: Option<String>,
    /// Only `default` is accepted: there are no partitions
    #[arg(long, hide = true)]
    partition: Option<String>,
}

impl ClientFlags {
    /// Creates a client to which neither flags nor the environment apply. It does not connect yet.
    pub(crate) fn api_at(
        addresses: String,
        ca_file: PathBuf,
        tls_server_name: Option<String>,
        token: Secret,
    ) -> Result<Api, Failure> {
        let flags = Self {
            http_addr: Some(addresses),
            ca_file: Some(ca_file),
            tls_server_name,
            token: Some(token),
            ..Self::default()
        };
        Api::new(flags.settings(), &flags)
    }

    /// The same for the node of this host, without a token.
    pub(crate) fn local_api() -> Result<Api, Failure> {
        let flags = Self {
            http_addr: Some("127.0.0.1:8500".to_owned()),
            ..Self::default()
        };
        Api::new(flags.settings(), &flags)
    }

    /// The TLS settings of the flags.
    pub(crate) fn tls(&self) -> TlsOptions {
        TlsOptions {
            ca_file: self.ca_file.clone(),
            ca_path: self.ca_path.clone(),
            client_cert: self.client_cert.clone(),
            client_key: self.client_key.clone(),
            server_name: self.tls_server_name.clone(),
            ..TlsOptions::default()
        }
    }

    /// The settings of the client. Settings without a flag are read from the environment.
    fn settings(&self) -> ClientBuilder {
        let builder = at(
            self.http_addr.as_deref().unwrap_or_default(),
            self.token.clone(),
        )
        .tls(self.tls());
        match &self.token_file {
            Some(path) => builder.token_file(path),
            None => builder,
        }
    }

    /// The client's settings, completed from the environment.
    pub(crate) fn settings_or_env(&self) -> ClientBuilder {
        self.settings().or_env()
    }

    /// The flag or variable that sets the agent's address.
    pub(crate) fn address_source(&self) -> String {
        match self.http_addr.as_deref() {
            Some(address) if !address.is_empty() => "-http-addr".to_owned(),
            _ => variable_in_use("HTTP_ADDR").unwrap_or_else(|| "the default".to_owned()),
        }
    }

    /// Returns a copy of the flags that addresses one server.
    pub(crate) fn at(&self, server: &Address) -> Self {
        let scheme = if server.is_https() { "https" } else { "http" };
        let address = match server.authority().strip_prefix("unix:") {
            Some(path) => format!("unix://{path}"),
            None => format!("{scheme}://{}{}", server.authority(), server.path()),
        };
        Self {
            http_addr: Some(address),
            ..self.clone()
        }
    }

    /// The flag or variable that sets the token; `None` without a token.
    pub(crate) fn token_source(&self) -> Option<String> {
        let is_given = self.token.as_ref().is_some_and(|token| !token.0.is_empty());
        match (is_given, &self.token_file) {
            (true, _) => Some("-token".to_owned()),
            (false, Some(_)) => Some("-token-file".to_owned()),
            (false, None) => {
                variable_in_use("HTTP_TOKEN_FILE").or_else(|| variable_in_use("HTTP_TOKEN"))
            }
        }
    }

    /// The token's secret, for the configuration of other programs.
    pub(crate) fn token_text(&self) -> Result<Option<String>, Failure> {
        if let Some(Secret(token)) = self.token.as_ref().filter(|token| !token.0.is_empty()) {
            return Ok(Some(token.clone()));
        }
        match &self.token_file {
            Some(path) => Ok(Some(file_text(&path.to_string_lossy())?.trim().to_owned())),
            None => Ok(token_from_env()?),
        }
    }

    /// Creates the client. It does not connect yet.
    pub fn api(&self) -> Result<Api, Failure> {
        for (flag, given) in [
            ("-namespace", &self.namespace),
            ("-partition", &self.partition),
        ] {
            if !matches!(given.as_deref(), None | Some("" | "default")) {
                let text = format!(
                    "{flag} is a feature of Consul Enterprise; only \"default\" is accepted"
                );
                return Err(Failure::usage(text));
            }
        }
        Api::new(self.settings_or_env(), self)
    }
}

/// The flags for the connection to another cluster. The environment does not apply to it.
#[derive(Debug, Clone, Args)]
pub struct SourceFlags {
    /// Agents to copy from, separated by commas: HOST:PORT, http://…, https://… or unix:///PATH
    #[arg(long, value_name = "ADDRESS")]
    pub from: Option<String>,
    /// ACL token for that agent
    #[arg(long, value_name = "TOKEN")]
    from_token: Option<Secret>,
    /// File with the ACL token for that agent
    #[arg(long, value_name = "FILE", conflicts_with = "from_token")]
    from_token_file: Option<PathBuf>,
    /// File with the CA certificates of that agent, PEM
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
    /// Client certificate for that agent, PEM
    #[arg(long, value_name = "FILE")]
    from_client_cert: Option<PathBuf>,
    /// Private key of that certificate, PEM
    #[arg(long, value_name = "FILE")]
    from_client_key: Option<PathBuf>,
    /// Name that the certificate of that agent must have
    #[arg(long, value_name = "NAME")]
    from_tls_server_name: Option<String>,
}

impl SourceFlags {
    /// The TLS settings in a form that other hosts can use.
    pub fn connection(&self) -> Result<Connection, Failure> {
        let read = |path: &Option<PathBuf>| {
            path.as_ref()
                .map(|path| file_text(&path.to_string_lossy()))
                .transpose()
        };
        let identity = read(&self.from_client_cert)?.zip(read(&self.from_client_key)?);
        Ok(Connection {
            ca: read(&self.from_ca_file)?,
            identity: identity.map(|(certificate, key)| format!("{certificate}\n{key}")),
            server_name: self.from_tls_server_name.clone(),
            ..Connection::default()
        })
    }

    /// Creates the client for a command. It does not connect yet.
    pub fn api(self, command: &str) -> Result<Api, Failure> {
        let from = self.from.filter(|from| !from.is_empty());
        let flags = ClientFlags {
            http_addr: Some(
                from.ok_or_else(|| Failure::usage(format!("{command} requires -from ADDRESS")))?,
            ),
            token: self.from_token,
            token_file: self.from_token_file,
            ca_file: self.from_ca_file,
            client_cert: self.from_client_cert,
            client_key: self.from_client_key,
            tls_server_name: self.from_tls_server_name,
            ..ClientFlags::default()
        };
        Api::new(flags.settings(), &flags)
    }
}

/// The settings for the agents at these addresses, separated by commas.
fn at(addresses: &str, token: Option<Secret>) -> ClientBuilder {
    let builder = ClientBuilder::default()
        .watch_thread(false)
        .servers(
            addresses
                .split(',')
                .map(str::trim)
                .filter(|text| !text.is_empty()),
        )
        .stale_reads(false)
        .request_timeout(TIMEOUT);
    match token.filter(|token| !token.0.is_empty()) {
        Some(Secret(token)) => builder.token(token),
        None => builder,
    }
}

/// An agent's API.
#[derive(Debug, Clone)]
pub struct Api {
    /// The SDK client, for locks and sessions.
    pub(crate) client: Client,
    datacenter: Option<String>,
    stale: bool,
}

/// The name of an agent.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Agent {
    pub(crate) node_name: String,
    pub(crate) datacenter: String,
}

impl Api {
    fn new(settings: ClientBuilder, flags: &ClientFlags) -> Result<Self, Failure> {
        Ok(Self {
            client: settings.build()?,
            datacenter: flags.datacenter.clone(),
            stale: flags.stale,
        })
    }

    /// Whether an address of the agent begins with `https://`.
    pub(crate) fn uses_https(&self) -> bool {
        self.client.servers().iter().any(Address::is_https)
    }

    /// The client, the datacenter, and whether reads may be stale.
    #[must_use]
    pub fn into_parts(self) -> (Client, Option<String>, bool) {
        (self.client, self.datacenter, self.stale)
    }

    /// The same API, with reads that the leader answers.
    pub fn current(self) -> Self {
        Self {
            stale: false,
            ..self
        }
    }

    /// The same API for another datacenter.
    pub(crate) fn for_datacenter(&self, datacenter: &str) -> Self {
        Self {
            datacenter: Some(datacenter.to_owned()),
            ..self.clone()
        }
    }

    /// The datacenter that requests go to.
    pub(crate) async fn asked_datacenter(&self) -> Result<String, Failure> {
        match &self.datacenter {
            Some(name) => Ok(name.clone()),
            None => Ok(self
                .client
                .catalog()
                .datacenters()
                .await?
                .into_iter()
                .next()
                .unwrap_or_default()),
        }
    }

    /// The contacted agent.
    pub(crate) async fn agent(&self, doing: &str) -> Result<Agent, Failure> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Own {
            config: Agent,
        }
        Ok(self
            .json::<Own>(doing, Target::new("/v1/agent/self"))
            .await?
            .config)
    }

    /// The target with the parameters from the flags.
    pub(crate) fn full(&self, target: Target, reads: bool) -> String {
        target
            .maybe("dc", self.datacenter.as_deref())
            .flag("stale", reads && self.stale)
            .as_str()
            .to_owned()
    }

    /// Sends a request and returns the response with any status.
    pub(crate) async fn ask(
        &self,
        method: Method,
        target: Target,
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Answer, Failure> {
        let target = self.full(target, method == Method::GET);
        let answer = self
            .client
            .raw()
            .request_within(method, &target, body, timeout)
            .await?;

        // Warn only once, because some commands send many requests.
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        if answer.header(FILTERED_BY_ACLS) == Some("true")
            && !HAS_WARNED.swap(true, Ordering::Relaxed)
        {
            print_note("The result is incomplete: the token may not read all of it");
        }

        let ignored = answer
            .header("x-callboard-ignored")
            .filter(|_| target.as_str().starts_with("/v1/acl/policy"));
        if let Some(names) = ignored {
            print_note(format!(
                "These parts of the policy are unknown, and grant nothing: {names}"
            ));
        }
        Ok(answer)
    }

    /// Whether Consul responds to the requests for keys that this cluster gets.
    ///
    /// # Errors
    /// When there is no response.
    pub async fn forwards_to_consul(&self) -> Result<bool, Failure> {
        let target = Target::of("/v1/kv/", BRIDGE);
        let answer = self.ask(Method::GET, target, "", TIMEOUT).await?;
        Ok(answer.header(FORWARDED).is_some())
    }

    /// Sends a GET request; any status but 2xx is an error.
    pub(crate) async fn get(&self, doing: &str, target: Target) -> Result<Answer, Failure> {
        success(
            doing,
            self.ask(Method::GET, target, Bytes::new(), TIMEOUT).await?,
        )
    }

    /// Reads JSON.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        doing: &str,
        target: Target,
    ) -> Result<T, Failure> {
        decode(doing, &self.get(doing, target).await?)
    }

    /// Reads a JSON list, which Consul writes as `null` when it is empty.
    pub(crate) async fn list<T: DeserializeOwned>(
        &self,
        doing: &str,
        target: Target,
    ) -> Result<Vec<T>, Failure> {
        let rows: Option<Vec<T>> = self.json(doing, target).await?;
        Ok(rows.unwrap_or_default())
    }

    /// Reads JSON; `None` for status 404.
    pub(crate) async fn json_if<T: DeserializeOwned>(
        &self,
        doing: &str,
        target: Target,
    ) -> Result<Option<T>, Failure> {
        let answer = self.ask(Method::GET, target, Bytes::new(), TIMEOUT).await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        decode(doing, &success(doing, answer)?).map(Some)
    }

    /// Sends a PUT request; any status but 2xx is an error.
    pub(crate) async fn put(
        &self,
        doing: &str,
        target: Target,
        body: impl Into<Bytes>,
    ) -> Result<Answer, Failure> {
        self.send(doing, Method::PUT, target, body).await
    }

    /// Sends JSON.
    pub(crate) async fn put_json(
        &self,
        doing: &str,
        target: Target,
        body: &Value,
    ) -> Result<Answer, Failure> {
        self.send(doing, Method::PUT, target, body.to_string())
            .await
    }

    /// Sends a DELETE request; any status but 2xx is an error.
    pub(crate) async fn delete(&self, doing: &str, target: Target) -> Result<Answer, Failure> {
        self.send(doing, Method::DELETE, target, Bytes::new()).await
    }

    /// Sends a request; any status but 2xx is an error.
    pub(crate) async fn send(
        &self,
        doing: &str,
        method: Method,
        target: Target,
        body: impl Into<Bytes>,
    ) -> Result<Answer, Failure> {
        success(doing, self.ask(method, target, body, TIMEOUT).await?)
    }
}

/// Turns any status but 2xx into an error.
pub(crate) fn success(doing: &str, answer: Answer) -> Result<Answer, Failure> {
    if answer.status.is_success() {
        Ok(answer)
    } else {
        Err(Failure::from_response(doing, &answer))
    }
}

/// Parses a JSON response.
pub(crate) fn decode<T: DeserializeOwned>(doing: &str, answer: &Answer) -> Result<T, Failure> {
    let wrong = |error| {
        Failure::caused_by(
            Kind::Failed,
            format!("{doing}: unexpected response"),
            &error,
        )
    };
    serde_json::from_slice(&answer.body).map_err(wrong)
}

/// The rows of a JSON list; none for null.
pub(crate) fn rows(value: Value) -> Vec<Value> {
    match value {
        Value::Array(rows) => rows,
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_set_the_servers_and_hide_the_token() {
        let flags = ClientFlags {
            http_addr: Some("c:3, d:4".into()),
            token: Some(Secret("u".into())),
            ..ClientFlags::default()
        };
        let shown = format!("{:?}", flags.settings());
        assert!(
            shown.contains(r#"["c:3", "d:4"]"#) && !shown.contains("\"u\""),
            "{shown}"
        );
        assert_eq!(format!("{:?}", flags.token), "Some(Secret)");
    }

    #[test]
    fn one_server_is_addressed_as_it_was_given() {
        for text in [
            "http://a:1",
            "https://proxy:443/consul",
            "http://[::1]:8500",
            "unix:///run/agent.sock",
        ] {
            let flags = ClientFlags::default().at(&Address::parse(text).unwrap());
            assert_eq!(flags.http_addr.as_deref(), Some(text));
        }
    }
}
