//! The questions that Callboard asks a Kubernetes API server: whose token is this, and may the
//! server in this pod stop?

use std::path::Path;
use std::time::Duration;

use callboard::http::{Address, Dialer, Tls};
use callboard::internal::config::SERVICE_ACCOUNT_TOKEN;
use callboard::{Client, ClientBuilder};
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::query::escape;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::tls::Certificate;

/// The time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The annotation of a service account that takes the place of its name, as in Consul.
const SERVICE_NAME: &str = "consul.hashicorp.com/service-name";
const NEEDS: &str = "the auth method needs Host, CACert and ServiceAccountJWT";

/// Why the API server gave no answer.
#[derive(Debug, thiserror::Error)]
#[error("Kubernetes: {0}")]
pub struct Error(String);

impl From<callboard::Error> for Error {
    fn from(error: callboard::Error) -> Self {
        Error(callboard::internal::chain(&error))
    }
}

/// The settings of an auth method of type `kubernetes`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    #[serde(rename = "Host")]
    host: String,
    #[serde(rename = "CACert")]
    ca: String,
    #[serde(rename = "ServiceAccountJWT")]
    token: String,
    #[serde(rename = "Audiences")]
    audiences: Vec<String>,
}

impl Settings {
    /// Whether they name an API server, instead of leaving that to the pod of this process.
    fn name_a_cluster(&self) -> Result<bool, Error> {
        match [&self.host, &self.ca, &self.token].map(String::is_empty) {
            [true, true, true] => Ok(false),
            [false, false, false] => Ok(true),
            _ => Err(Error(NEEDS.to_owned())),
        }
    }
}

/// What becomes of a pod that stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Departure {
    /// Its stateful set goes on without it.
    ScaledAway,
    /// Its stateful set has no replica, and only pauses.
    Pauses,
    /// It will return.
    Returns {
        /// The pods that stop too, and have higher ordinals. Of two that stop together, the higher
        /// one goes first. Otherwise each would wait for the other.
        stopping_first: Vec<String>,
    },
}

/// The owner of a token of Kubernetes.
#[derive(Debug)]
pub struct ServiceAccount {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its id.
    pub uid: String,
    /// The pod that the token was made for.
    pub pod: Option<String>,
}

/// An API server.
#[derive(Debug)]
pub struct Kubernetes {
    client: Client,
    /// A reviewed token must be meant for one of these. Without any, it must be meant for the API
    /// server.
    audiences: Vec<String>,
}

/// A file that the kubelet gives to this pod.
fn pod_file(name: &str) -> Result<String, Error> {
    let path = Path::new(SERVICE_ACCOUNT_TOKEN).with_file_name(name);
    std::fs::read_to_string(&path)
        .map_err(|error| Error(format!("reading {}: {error}", path.display())))
}

impl Kubernetes {
    /// The cluster in which this process runs, with the token of its pod.
    ///
    /// # Errors
    /// When it does not run in a pod.
    pub fn own() -> Result<Self, Error> {
        let host = std::env::var("KUBERNETES_SERVICE_HOST")
            .map_err(|_not_set| Error("this process is not in a pod".to_owned()))?;
        let port = std::env::var("KUBERNETES_SERVICE_PORT")
            .ok()
            .and_then(|port| port.parse().ok())
            .unwrap_or(443);
        let host = Address::new(&host, port).authority().to_owned();
        Self::connect(&Settings {
            host,
            ca: pod_file("ca.crt")?,
            token: pod_file("token")?,
            audiences: Vec::new(),
        })
    }

    /// The cluster that the `Config` of an auth method names; without settings, [`Self::own`].
    ///
    /// # Errors
    /// When a setting is missing or invalid.
    pub fn of_auth_method(config: &str) -> Result<Self, Error> {
        // Earlier releases stored unknown keys.
        let settings: Settings = from_slice(config.as_bytes(), Unknown::Ignore)
            .map_err(|error| Error(error.detail()))?;
        if settings.name_a_cluster()? {
            return Self::connect(&settings);
        }

        let own =
            Self::own().map_err(|Error(reason)| Error(format!("{NEEDS}, because {reason}")))?;
        Ok(Self {
            audiences: settings.audiences,
            ..own
        })
    }

    /// Validates the `Config` of an auth method for a write, without connecting.
    ///
    /// # Errors
    /// Names the setting and what is accepted.
    pub fn check_auth_method(config: &str) -> Result<(), Error> {
        let settings: Settings =
            from_slice(config.as_bytes(), Unknown::Refuse).map_err(|error| {
                Error(format!(
                    "Config: {}; accepted: Host, CACert, ServiceAccountJWT, Audiences",
                    error.detail()
                ))
            })?;
        if !settings.name_a_cluster()? {
            return Ok(());
        }

        if Certificate::from_pem(&settings.ca).is_none() {
            return Err(Error("CACert is not a certificate in PEM".to_owned()));
        }
        Self::connect(&settings).map(drop)
    }

    /// Builds the client for the API server of an auth method. It uses only HTTPS, because its
    /// requests carry tokens.
    fn connect(settings: &Settings) -> Result<Self, Error> {
        let uri = settings
            .host
            .parse::<http::Uri>()
            .ok()
            .filter(|uri| matches!(uri.scheme_str(), None | Some("https")));
        let uri = uri.ok_or_else(|| {
            Error(format!(
                "Host {:?} is not an address for HTTPS",
                settings.host
            ))
        })?;
        let url = format!(
            "https://{}:{}{}",
            uri.host().unwrap_or_default(),
            uri.port_u16().unwrap_or(443),
            uri.path()
        );

        let builder = ClientBuilder::default()
            .watch_thread(false)
            .server(url)
            .request_timeout(TIMEOUT);
        let builder = builder.dialer(Dialer::Tls(Tls::from_pem(Some(&settings.ca), None, None)?));
        let client = builder
            .authorization(format!("Bearer {}", settings.token.trim()))
            .build()?;
        Ok(Self {
            client,
            audiences: settings.audiences.clone(),
        })
    }

    async fn ask(&self, method: Method, path: &str, body: String) -> Result<Value, Error> {
        let response = self
            .client
            .raw()
            .request(method, path, body)
            .await?
            .success(path)?;
        serde_json::from_slice(&response.body).map_err(|error| Error(format!("{path}: {error}")))
    }

    /// Asks the Kubernetes API server to review a bearer token. Returns its service account, or why
    /// it is not a valid token of one.
    ///
    /// # Errors
    /// When the API server does not respond, or refuses the question.
    pub async fn review(&self, token: &str) -> Result<Result<ServiceAccount, String>, Error> {
        let question = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": token.trim(), "audiences": self.audiences},
        });
        let review = self
            .ask(
                Method::POST,
                "/apis/authentication.k8s.io/v1/tokenreviews",
                question.to_string(),
            )
            .await?;

        let (namespace, name) = match self.reviewed_account(&review["status"]) {
            Ok(account) => account,
            Err(reason) => return Ok(Err(reason)),
        };

        // The account itself is read for the annotation that may replace its name.
        let path = format!(
            "/api/v1/namespaces/{}/serviceaccounts/{}",
            escape(namespace),
            escape(name)
        );
        let account = self.ask(Method::GET, &path, String::new()).await?;
        let user = &review["status"]["user"];
        Ok(Ok(ServiceAccount {
            namespace: namespace.to_owned(),
            name: account["metadata"]["annotations"][SERVICE_NAME]
                .as_str()
                .unwrap_or(name)
                .to_owned(),
            uid: user["uid"].as_str().unwrap_or_default().to_owned(),
            pod: user["extra"]["authentication.kubernetes.io/pod-name"][0]
                .as_str()
                .map(str::to_owned),
        }))
    }

    /// The namespace and the name of the service account in the status of a token review.
    fn reviewed_account<'a>(&self, status: &'a Value) -> Result<(&'a str, &'a str), String> {
        if status["authenticated"] != true {
            return Err(match status["error"].as_str() {
                Some(reason) => format!("the API server says: {reason:.512}"),
                None => "the API server gives no reason".to_owned(),
            });
        }

        // An authenticator that knows no audiences accepts the token, and names none of them.
        let confirmed = status["audiences"].as_array().map(Vec::as_slice);
        let is_confirmed = |audience| confirmed.unwrap_or_default().contains(&json!(audience));
        if !self.audiences.is_empty() && !self.audiences.iter().any(is_confirmed) {
            return Err("it is meant for none of the Audiences of the auth method".to_owned());
        }

        let user = status["user"]["username"].as_str().unwrap_or_default();
        user.strip_prefix("system:serviceaccount:")
            .and_then(|account| account.split_once(':'))
            .ok_or_else(|| format!("it belongs to the user {user:?}"))
    }

    /// Tells what becomes of a pod in this namespace that stops.
    ///
    /// # Errors
    /// When the pod does not belong to a stateful set that this process may read, with its pods.
    pub async fn departure(&self, pod: &str) -> Result<Departure, Error> {
        let parts = pod
            .rsplit_once('-')
            .and_then(|(set, ordinal)| Some((set, ordinal.parse::<u64>().ok()?)));
        let (set_name, ordinal) =
            parts.ok_or_else(|| Error(format!("{pod} is not a pod of a StatefulSet")))?;
        let set = escape(set_name);
        let namespace = pod_file("namespace")?;
        let namespace = namespace.trim();

        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}/scale");
        let scale = self.ask(Method::GET, &path, String::new()).await?;
        let replicas = scale["spec"]["replicas"].as_u64().unwrap_or_default();
        if replicas == 0 {
            return Ok(Departure::Pauses);
        }
        if replicas <= ordinal {
            return Ok(Departure::ScaledAway);
        }

        let mut stopping_first = Vec::new();
        for other in ordinal + 1..replicas {
            let path = format!("/api/v1/namespaces/{namespace}/pods/{set}-{other}");
            if self.read_if_any(&path).await?["metadata"]["deletionTimestamp"].is_string() {
                stopping_first.push(format!("{set_name}-{other}"));
            }
        }
        Ok(Departure::Returns { stopping_first })
    }

    /// Reads an object; `null` if it does not exist.
    async fn read_if_any(&self, path: &str) -> Result<Value, Error> {
        let response = self.client.raw().request(Method::GET, path, "").await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(Value::Null);
        }
        let body = response.success(path)?.body;
        serde_json::from_slice(&body).map_err(|error| Error(format!("{path}: {error}")))
    }
}
