//! The questions that Callboard asks a Kubernetes API server: whose token is this, and may the
//! server in this pod stop?

use std::path::Path;
use std::time::Duration;

use callboard::Client;
use callboard::config::{ClientBuilder, SERVICE_ACCOUNT_TOKEN};
use callboard::http::{Address, Dialer, Tls};
use callboard_cluster::acl::login::ServiceAccount;
use callboard_cluster::tls::Certificate;
use callboard_proto::api::decode::{Unknown, from_slice};
use callboard_proto::api::query::escape;
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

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
        Error(callboard::error::chain(&error))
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

/// What the stop of a pod means for the servers of its stateful set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The set goes on without the pod.
    ScaledAway {
        /// The number of pods with lower ordinals.
        ordinal: u64,
    },
    /// The pod will return, and nothing is gained by keeping it meanwhile.
    Harmless,
    /// The pod will return, but the others have a majority only with it.
    BreaksMajority,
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

    /// Judges the stop of a pod in this namespace. With no replica, its stateful set only pauses.
    ///
    /// # Errors
    /// When the pod does not belong to a stateful set that this process may read, with its pods.
    pub async fn departure(&self, pod: &str) -> Result<Departure, Error> {
        let parts = pod
            .rsplit_once('-')
            .and_then(|(set, ordinal)| Some((set, ordinal.parse::<u64>().ok()?)));
        let (set, ordinal) =
            parts.ok_or_else(|| Error(format!("{pod} is not a pod of a StatefulSet")))?;
        let set = escape(set);
        let namespace = pod_file("namespace")?;
        let namespace = namespace.trim();

        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}/scale");
        let scale = self.ask(Method::GET, &path, String::new()).await?;
        let replicas = scale["spec"]["replicas"].as_u64().unwrap_or_default();
        if (1..=ordinal).contains(&replicas) {
            return Ok(Departure::ScaledAway { ordinal });
        }

        let mut pods = Vec::new();
        for other in 0..replicas {
            let path = format!("/api/v1/namespaces/{namespace}/pods/{set}-{other}");
            pods.push(self.read_if_any(&path).await?);
        }
        Ok(judge_restart(&pods, ordinal))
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

/// Judges the restart of the pod with the ordinal `own`. `pods` are those of its set, in order.
fn judge_restart(pods: &[Value], own: u64) -> Departure {
    let mut is_serving = false;
    let mut others = 0;
    for (ordinal, pod) in (0..).zip(pods).filter(|(_, pod)| is_ready(pod)) {
        // Of two pods that stop together, the higher one goes first. Otherwise each would wait for
        // the other.
        let goes_first = ordinal > own && pod["metadata"]["deletionTimestamp"].is_string();
        if ordinal == own {
            is_serving = true;
        } else if !goes_first {
            others += 1;
        }
    }

    // A single server can never be spared, so waiting would not help it.
    let majority = pods.len() / 2 + 1;
    if is_serving && pods.len() > 2 && others + 1 == majority {
        Departure::BreaksMajority
    } else {
        Departure::Harmless
    }
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `r` is ready, `s` ready and stopping, `d` down, and `-` absent.
    fn pod(state: char) -> Value {
        let ready = if "rs".contains(state) {
            "True"
        } else {
            "False"
        };
        let deleted = (state == 's').then_some("2026-01-01T00:00:00Z");
        let pod = json!({
            "metadata": {"deletionTimestamp": deleted},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        });
        if state == '-' { Value::Null } else { pod }
    }

    #[test]
    fn a_server_stays_only_while_the_majority_depends_on_it() {
        for (states, own, stays) in [
            ("rrs", 2, false),
            ("drs", 2, true),
            ("-rs", 2, true),
            ("dds", 2, false),
            ("rrd", 2, false),
            ("drd", 2, false),
            ("rss", 2, false),
            ("rss", 1, true),
            ("drrrs", 4, false),
            ("ddrrs", 4, true),
            ("s", 0, false),
            ("", 0, false),
        ] {
            let pods: Vec<_> = states.chars().map(pod).collect();
            let judged = judge_restart(&pods, own);
            assert_eq!(judged == Departure::BreaksMajority, stays, "{states} {own}");
        }
    }
}
