//! Every message of the port between nodes, sent by every kind of caller: only what the caller's
//! role needs is served.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use callboard::internal::net::crypto_provider;
use callboard_common::tls::issue::{
    AuthorityOptions, CertificateOptions, Issued, Role, authority, certificate,
};
use callboard_consensus::Rpc;
use callboard_registry::{Command, KvCondition};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::AccessControl;
use crate::Agent;
use crate::AgentResponse;
use crate::Cluster;
use crate::ClusterOptions;
use crate::Network;
use crate::RpcHandlers;
use crate::RpcTls;
use crate::acl::AccessRules;
use crate::feed::message::ExcerptRequest;
use crate::rpc::{InitialVoter, LeaderRequest, ReadGuarantee, encode};
use crate::tls::{Purpose, Tls, TlsSettings};
use crate::write::log_entry;

/// The name in the certificates of servers.
const SERVER: &str = "server.dc1.consul";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Caller {
    WithoutTls,
    WithoutCertificate,
    OfAnotherAuthority,
    Agent,
    Server,
}

/// A path, a valid message, one of a newer release, the status of the valid one, and whether client
/// agents may send it.
type Message = (String, Vec<u8>, Vec<u8>, u16, bool);

fn messages() -> Vec<Message> {
    // A vote of term 0, which every node refuses with a valid response: the term, the node, and
    // whether it is committed.
    let vote = [0, 9, 0];
    let raft = |rpc: Rpc, rest: &[u8]| {
        let path = format!("/internal/raft/{}", rpc.name());
        (
            path,
            [&[1], &vote[..], rest].concat(),
            [&[2], &vote[..], rest].concat(),
            200,
            false,
        )
    };
    let wire = |path: &str, valid: Vec<u8>, agents| {
        let newer = [&[2], &valid[1..]].concat();
        (path.to_owned(), valid, newer, 200, agents)
    };
    let entry = log_entry::encode(&[set("proposed")]).unwrap();
    // The length of the header, the header, and a length of the state that never arrives.
    let checkpoint =
        |version| [&[0, 0, 0, 4, version], &vote[..], &[0, 0, 0, 0, 0, 0, 0, 9]].concat();
    vec![
        raft(Rpc::Append, &[0, 0, 0]),
        raft(Rpc::Heartbeat, &[0, 0, 0]),
        raft(Rpc::Vote, &[0, 0]),
        raft(Rpc::PreVote, &[0, 0]),
        raft(Rpc::TransferLeader, &[5, 0]),
        (
            "/internal/checkpoint".to_owned(),
            checkpoint(1),
            checkpoint(2),
            503,
            false,
        ),
        wire(
            "/internal/begin",
            encode(&Vec::<InitialVoter>::new()),
            false,
        ),
        (
            "/internal/write/1".to_owned(),
            entry,
            log_entry::of_release("9.1.0"),
            200,
            true,
        ),
        wire("/internal/barrier", encode(&ReadGuarantee::Lease), true),
        wire(
            "/internal/presence",
            encode(&LeaderRequest::PresenceLost {
                presence: crate::PresenceId(1),
            }),
            true,
        ),
        wire("/internal/errand", encode(&LeaderRequest::Health), true),
        wire(
            "/internal/errand",
            encode(&LeaderRequest::TransferLeadership { to: None }),
            false,
        ),
        wire(
            "/internal/excerpt",
            encode(&ExcerptRequest::default()),
            true,
        ),
        wire("/internal/lookup", encode(&b"name".to_vec()), true),
        wire("/internal/access", encode(&()), true),
        wire("/internal/gossip", encode(&()), true),
    ]
}

/// Allows everything: this test is about who may call at all.
pub(super) struct Open;

impl AccessControl for Open {
    fn rules(&self) -> AccessRules {
        AccessRules {
            enabled: false,
            denies_by_default: false,
            key_list_policy: false,
        }
    }

    fn permit(&self, _agent: &Agent, _commands: &[Command]) -> Result<(), crate::NotPermitted> {
        Ok(())
    }

    fn answer(&self, _agent: Agent, _request: Request<Incoming>) -> AgentResponse<'_> {
        let body = "answered"
            .to_owned()
            .map_err(std::io::Error::other)
            .boxed_unsync();
        Box::pin(std::future::ready(Response::new(body)))
    }
}

fn set(key: &str) -> Command {
    Command::KvSet {
        key: key.into(),
        value: (*b"v").into(),
        flags: 0,
        condition: KvCondition::Always,
    }
}

fn an_authority() -> Issued {
    let options = AuthorityOptions {
        common_name: "Test Authority".into(),
        days: 30,
        names: Vec::new(),
    };
    authority(&options, time::OffsetDateTime::now_utc()).unwrap()
}

/// A certificate of a CA, for connections that verify the other node fully.
fn tls(folder: &Path, by: &Issued, role: Role) -> Arc<Tls> {
    let options = CertificateOptions {
        role,
        datacenter: "dc1".into(),
        domain: "consul".into(),
        node: None,
        names: Vec::new(),
        addresses: Vec::new(),
        days: 1,
        revocation_list: None,
    };
    let issued = certificate(&options, by, time::OffsetDateTime::now_utc()).unwrap();
    std::fs::create_dir_all(folder).unwrap();
    let file = |name: &str, content: &str| {
        std::fs::write(folder.join(name), content).unwrap();
        Some(folder.join(name))
    };
    let settings = TlsSettings {
        ca_file: file("ca.pem", &by.certificate),
        cert_file: file("cert.pem", &issued.certificate),
        key_file: file("key.pem", &issued.key),
        verify_incoming: true,
        verify_outgoing: true,
        verify_server_hostname: true,
        ..TlsSettings::default()
    };
    Tls::load(Purpose::InternalRpc, settings).unwrap()
}

/// Trusts a CA and has no certificate.
fn without_certificate(authority: &Issued) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots
        .add(
            rustls::pki_types::CertificateDer::from_pem_slice(authority.certificate.as_bytes())
                .unwrap(),
        )
        .unwrap();
    let provider = Arc::new(crypto_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap();
    Arc::new(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Sends a request. Returns the status of the response; `None` if there is none.
async fn send(
    to: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    path: &str,
    body: &[u8],
) -> Option<u16> {
    let stream = TcpStream::connect(to).await.unwrap();
    match tls {
        None => exchange(stream, path, body).await,
        Some(tls) => {
            let name = ServerName::try_from(SERVER).unwrap();
            exchange(
                TlsConnector::from(tls).connect(name, stream).await.ok()?,
                path,
                body,
            )
            .await
        }
    }
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    path: &str,
    body: &[u8],
) -> Option<u16> {
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: n1\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream
        .write_all(&[head.as_bytes(), body].concat())
        .await
        .ok()?;
    let mut start = [0; 12];
    stream.read_exact(&mut start).await.ok()?;
    std::str::from_utf8(&start)
        .unwrap()
        .strip_prefix("HTTP/1.1 ")?
        .parse()
        .ok()
}

async fn start(folder: &Path, tls: &Arc<Tls>) -> Cluster {
    let options = ClusterOptions::alone().await;
    let network = Network {
        tls: Some(RpcTls::new(tls.clone(), SERVER).unwrap()),
        ..options.network
    };
    let (cluster, rpc) = Cluster::start(ClusterOptions {
        data_dir: Some(folder.join("data")),
        network,
        ..options
    })
    .await
    .unwrap();
    rpc.serve(RpcHandlers {
        access_control: Some(Arc::new(Open)),
        name_lookup: Some(Box::new(|_, question| {
            Box::pin(async move { Ok(question.to_vec()) })
        })),
        ..RpcHandlers::default()
    });
    cluster
}

#[tokio::test]
async fn every_message_is_answered_to_the_callers_that_need_it_and_refused_to_all_others() {
    let folder = tempfile::tempdir().unwrap();
    let own = an_authority();
    let other = an_authority();
    let server = tls(&folder.path().join("server"), &own, Role::Server);
    let cluster = start(folder.path(), &server).await;
    cluster.propose(set("before")).await.unwrap();
    let address = cluster.local_member().rpc;
    let foreign = tls(&folder.path().join("foreign"), &other, Role::Server).config_for_agents();
    let callers = [
        (Caller::WithoutTls, None),
        (Caller::WithoutCertificate, Some(without_certificate(&own))),
        (Caller::OfAnotherAuthority, Some(foreign)),
        (
            Caller::Agent,
            Some(tls(&folder.path().join("agent"), &own, Role::Client).client_config()),
        ),
        (Caller::Server, Some(server.client_config())),
    ];
    let mut wrong = Vec::new();
    for (caller, tls) in callers {
        for (path, valid, newer, status, for_agents) in messages() {
            let expected = |status| match caller {
                Caller::WithoutTls | Caller::WithoutCertificate | Caller::OfAnotherAuthority => {
                    None
                }
                Caller::Agent if !for_agents => Some(403),
                Caller::Agent | Caller::Server => Some(status),
            };
            // The kind of leader request, and so the permitted callers, is known only after
            // decoding.
            let malformed = |status| match expected(status) {
                Some(403) if path == "/internal/errand" => Some(status),
                other => other,
            };
            // The garbage announces a header of more than 1 GiB.
            let garbage = if path == "/internal/checkpoint" {
                413
            } else {
                400
            };
            for (what, body, expected) in [
                ("valid", valid, expected(status)),
                ("newer", newer, malformed(400)),
                ("garbage", b"hello".to_vec(), malformed(garbage)),
            ] {
                let answered = send(address, tls.clone(), &path, &body).await;
                if answered != expected {
                    wrong.push(format!(
                        "{caller:?} {what} {path}: {answered:?}, expected {expected:?}"
                    ));
                }
            }
        }
        // An HTTP request of an agent's client may have any body.
        let relayed = send(address, tls.clone(), "/internal/http/v1/kv/a", b"hello").await;
        let expected = matches!(caller, Caller::Agent | Caller::Server).then_some(200);
        assert_eq!(relayed, expected, "{caller:?}");
        let unknown = send(address, tls, "/internal/unknown", b"").await;
        assert!(
            unknown.is_none_or(|status| status == 404),
            "{caller:?}: {unknown:?}"
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cluster.propose(set("after")).await.unwrap();
    cluster.shutdown().await;

    let cluster = start(folder.path(), &server).await;
    for key in ["before", "proposed", "after"] {
        assert!(cluster.registry().kv_get(key).is_some(), "{key} is lost");
    }
}
