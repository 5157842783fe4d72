//! The defaults of `--pod`: what is the same for every application in Kubernetes, and what its pod
//! tells about itself.
//!
//! The names come from the claims of the service account's token, so the pod needs no variables.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use callboard::internal::config::SERVICE_ACCOUNT_TOKEN;
use callboard::internal::config::read_token;
use serde::Deserialize;

use super::inbound::InboundAddress;
use super::layer::Layer;
use super::settings::PodConfig;
use super::value::Listen;
use crate::error::Error;

/// The servers of the Helm release `callboard` in the namespace `callboard`.
const CONTROL: &str = "https://callboard-server.callboard.svc:8501";
const AUTH_METHOD: &str = "kubernetes";
const INBOUND_PORT: u16 = 21_000;
const ADMIN_PORT: u16 = 9_102;
/// Used if a volume provides it.
const CA_FILE: &str = "/etc/callboard/ca.pem";
/// Used if a volume provides it.
const CACHE_DIR: &str = "/var/cache/callboard-sidecar";
/// The variables with which a user names another CA.
const CA_VARIABLES: [&str; 4] = [
    "CALLBOARD_CACERT",
    "CALLBOARD_CAPATH",
    "CONSUL_CACERT",
    "CONSUL_CAPATH",
];

/// The claim `kubernetes.io` of a token that is bound to a pod.
#[derive(Deserialize)]
struct Identity {
    namespace: String,
    pod: Named,
    serviceaccount: Named,
}

#[derive(Deserialize)]
struct Named {
    name: String,
}

/// Gives the settings that the user has not set their values for this pod.
pub(super) fn complete(layer: &mut Layer) -> Result<PodConfig, Error> {
    let token_file = layer.bearer_token_file.as_deref();
    let identity = identity(token_file.unwrap_or(Path::new(SERVICE_ACCOUNT_TOKEN)))?;

    if layer.control.is_empty() {
        layer.control.push(CONTROL.to_owned());
    }
    if layer.auth_method.is_none() && layer.token.is_none() && layer.token_file.is_none() {
        layer.auth_method = Some(AUTH_METHOD.to_owned());
    }
    layer.cache_dir = layer.cache_dir.take().or_else(|| if_present(CACHE_DIR));
    layer.drain_hooks = true;

    let service = &mut layer.service;
    // The name of the service account is provisional then: the login may grant another service.
    let is_named_by_login = service.name.is_none() && layer.auth_method.is_some();
    let node = format!("{}_{}", identity.pod.name, identity.namespace);
    service.name.get_or_insert(identity.serviceaccount.name);
    service.node.get_or_insert(node);
    let address = match service.address.take() {
        Some(given) => given,
        None => own_address()?.to_string(),
    };

    // Callers and the kubelet connect to the pod's address.
    let all_addresses = match address.parse() {
        Ok(IpAddr::V6(_)) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        _ => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    };
    service.address = Some(address);
    if service.port.is_some() {
        let inbound = InboundAddress::Given(SocketAddr::new(all_addresses, INBOUND_PORT).into());
        layer.inbound.listen.get_or_insert(inbound);
    }
    let admin = Listen(SocketAddr::new(all_addresses, ADMIN_PORT).into());
    layer.admin.get_or_insert(admin);

    // A CA that the user names in a variable takes precedence over the mounted one.
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    Ok(PodConfig {
        is_named_by_login,
        ca_file: if_present(CA_FILE).filter(|_| !CA_VARIABLES.iter().any(is_set)),
    })
}

fn if_present(path: &str) -> Option<PathBuf> {
    Some(PathBuf::from(path)).filter(|path| path.exists())
}

/// Reads the claims of the pod's token. The servers verify it, not the sidecar.
fn identity(token_file: &Path) -> Result<Identity, Error> {
    let token =
        read_token(token_file).map_err(|error| unusable_token(token_file, &error.to_string()))?;
    parse_identity(&token).ok_or_else(|| unusable_token(token_file, "it names no pod"))
}

fn unusable_token(token_file: &Path, reason: &str) -> Error {
    let hint = "with automountServiceAccountToken: false, project a token into the container and \
                name it with --bearer-token-file";
    Error::Usage {
        message: format!(
            "pod needs the token of a pod in {}: {reason}",
            token_file.display()
        ),
        hint: Some(hint.to_owned()),
    }
}

fn parse_identity(token: &str) -> Option<Identity> {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&payload).ok()?;
    Identity::deserialize(claims.get("kubernetes.io")?).ok()
}

/// Returns the address from which this pod reaches the API server, whose IP version is the
/// cluster's.
fn own_address() -> Result<IpAddr, Error> {
    let unknown = |reason: String| Error::Usage {
        message: format!("the address of this pod is not known: {reason}"),
        hint: Some("set CALLBOARD_SIDECAR_ADDRESS from the field status.podIP".to_owned()),
    };

    let host = std::env::var("KUBERNETES_SERVICE_HOST")
        .map_err(|error| unknown(format!("KUBERNETES_SERVICE_HOST: {error}")))?;
    source_address(&host).map_err(|error| unknown(format!("finding the route to {host}: {error}")))
}

/// Connecting a UDP socket selects its source address, and sends nothing.
fn source_address(host: &str) -> io::Result<IpAddr> {
    let peer = std::net::ToSocketAddrs::to_socket_addrs(&(host, 443))?
        .next()
        .ok_or(io::ErrorKind::NotFound)?;
    let socket = match peer {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };

    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}
