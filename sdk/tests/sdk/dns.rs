//! DNS as a fallback source of endpoints, and as the resolver of the names of control nodes.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::Endpoint;
use callboard::testing::{Fault, Registry};
use callboard::watch::Origin;
use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::Mutex;
use tokio::net::UdpSocket;

const LONG: Duration = Duration::from_secs(60);

/// The records of a DNS server.
#[derive(Default)]
struct Records {
    /// The ports of `web.service.consul`, which is unknown while this is empty.
    ports: Vec<u16>,
    /// The addresses of `control.test`.
    control: Vec<Ipv4Addr>,
}

struct Dns {
    address: SocketAddr,
    records: Arc<Mutex<Records>>,
}

impl Dns {
    async fn start(records: Records) -> Dns {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let records = Arc::new(Mutex::new(records));
        let answers = records.clone();
        tokio::spawn(async move {
            let mut bytes = [0; 1500];
            loop {
                let (len, from) = socket.recv_from(&mut bytes).await.unwrap();
                let answer = answer(&Message::from_vec(&bytes[..len]).unwrap(), &answers.lock());
                socket
                    .send_to(&answer.to_vec().unwrap(), from)
                    .await
                    .unwrap();
            }
        });
        Dns { address, records }
    }
}

fn answer(question: &Message, records: &Records) -> Message {
    let mut answer = Message::new(question.metadata.id, MessageType::Response, OpCode::Query);
    answer.metadata.authoritative = true;
    answer.add_queries(question.queries.clone());
    let query = &question.queries[0];
    if query.name().to_string() == "control.test." {
        for address in records
            .control
            .iter()
            .filter(|_| query.query_type() == RecordType::A)
        {
            answer.add_answer(Record::from_rdata(
                query.name().clone(),
                0,
                RData::A(A(*address)),
            ));
        }
        return answer;
    }
    let known =
        query.name().to_string() == "web.service.consul." && query.query_type() == RecordType::SRV;
    if !known || records.ports.is_empty() {
        answer.metadata.response_code = ResponseCode::NXDomain;
        return answer;
    }
    let target = Name::from_ascii("n1.node.dc1.consul.").unwrap();
    for port in &records.ports {
        let srv = SRV::new(1, 3, *port, target.clone());
        answer.add_answer(Record::from_rdata(query.name().clone(), 0, RData::SRV(srv)));
    }
    // Of a lower priority: not used while there is a higher one.
    let worse = SRV::new(9, 1, 9, target.clone());
    answer.add_answer(Record::from_rdata(
        query.name().clone(),
        0,
        RData::SRV(worse),
    ));
    answer.add_additionals([Record::from_rdata(
        target,
        0,
        RData::A(A::new(127, 0, 0, 1)),
    )]);
    answer
}

#[tokio::test]
async fn dns_supplies_endpoints_until_the_registry_responds() {
    let dns = Dns::start(Records {
        ports: vec![1000, 2000],
        ..Records::default()
    })
    .await;
    let registry = Registry::start();
    registry.fault("", "/", Fault::Close);
    registry.add("web", "web-1", 1);
    let listed = [Endpoint::new("static", "127.0.0.1", 1)];
    let client = registry
        .builder()
        .dns_fallback("service.consul", Some(dns.address))
        .static_endpoints("web", listed)
        .backoff(callboard::call::Backoff {
            base: Duration::from_millis(10),
            max: Duration::from_millis(50),
        })
        .build()
        .unwrap();
    let mut watch = client.watch("web").unwrap();
    let snapshot = watch.ready(2, LONG).await.unwrap();
    let authorities: Vec<&str> = snapshot
        .members()
        .iter()
        .map(|member| member.endpoint().authority())
        .collect();
    assert_eq!(
        (authorities, watch.origin()),
        (vec!["127.0.0.1:1000", "127.0.0.1:2000"], Origin::Dns)
    );
    assert_eq!(
        snapshot
            .members()
            .first()
            .unwrap()
            .endpoint()
            .weight_effective(),
        3
    );
    assert!(watch.age().is_some() && watch.error().is_some());
    registry.heal();
    while watch.origin() != Origin::Registry {
        watch.changed().await.unwrap();
    }
    assert_eq!(
        watch.snapshot().members().first().unwrap().endpoint().id(),
        "web-1"
    );
    client.shutdown().await;
}

#[tokio::test]
async fn static_endpoints_are_used_without_dns_and_cache_file() {
    let dns = Dns::start(Records::default()).await;
    let registry = Registry::start();
    registry.fault("", "/", Fault::Close);
    let listed = [Endpoint::new("static", "127.0.0.1", 1)];
    let client = registry
        .builder()
        .dns_fallback("service.consul", Some(dns.address))
        .static_endpoints("Web", listed)
        .backoff(callboard::call::Backoff {
            base: Duration::from_millis(10),
            max: Duration::from_millis(50),
        })
        .build()
        .unwrap();
    let mut watch = client.watch("web").unwrap();
    assert_eq!(
        watch
            .ready(1, LONG)
            .await
            .unwrap()
            .members()
            .first()
            .unwrap()
            .endpoint()
            .id(),
        "static"
    );
    assert_eq!((watch.origin(), watch.age()), (Origin::Static, None));
    // DNS replaces the static endpoints as soon as it lists any.
    dns.records.lock().ports.push(7);
    while watch.origin() != Origin::Dns {
        watch.changed().await.unwrap();
    }
    client.shutdown().await;
}

#[test]
fn a_client_can_be_built_outside_of_a_runtime() {
    let closed = SocketAddr::from((Ipv4Addr::LOCALHOST, 9));
    let builder = callboard::Client::builder()
        .server("control.test:1")
        .name_server(closed);
    builder
        .dns_fallback("service.consul", Some(closed))
        .build()
        .unwrap();
}

/// Starts a server that responds to everything with its own address.
async fn control(ip: Ipv4Addr, port: u16) -> (u16, tokio::task::JoinHandle<()>) {
    let listener = tokio::net::TcpListener::bind((ip, port)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let serving = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let service = hyper::service::service_fn(move |_| async move {
                let body = http_body_util::Full::new(bytes::Bytes::from(format!("[\"{ip}\"]")));
                Ok::<_, std::io::Error>(
                    http::Response::builder()
                        .header("connection", "close")
                        .body(body)
                        .unwrap(),
                )
            });
            let stream = hyper_util::rt::TokioIo::new(stream);
            drop(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(stream, service)
                    .await,
            );
        }
    });
    (port, serving)
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: 127.0.0.2")]
async fn all_addresses_of_a_name_are_used_and_resolved_again_after_a_failure() {
    let [first, second, third] = [1, 2, 3].map(|last| Ipv4Addr::new(127, 0, 0, last));
    let (port, serving) = control(first, 0).await;
    let (_, other) = control(third, port).await;
    let dns = Dns::start(Records {
        control: vec![second, first],
        ..Records::default()
    })
    .await;
    let builder = callboard::Client::builder()
        .server(format!("control.test:{port}"))
        .name_server(dns.address);
    let client = builder.build().unwrap();
    // Nothing listens on the second address; the first is another server of the same name.
    assert_eq!(client.catalog().datacenters().await.unwrap(), ["127.0.0.1"]);
    assert_eq!(client.catalog().datacenters().await.unwrap(), ["127.0.0.1"]);
    // The server moves to another address.
    dns.records.lock().control = vec![third];
    serving.abort();
    let limit = std::time::Instant::now() + LONG;
    loop {
        match client.catalog().datacenters().await {
            Ok(names) if names == ["127.0.0.3"] => break,
            Ok(names) => panic!("{names:?} no longer listens"),
            Err(error) => assert!(error.to_string().contains("control.test"), "{error}"),
        }
        assert!(
            std::time::Instant::now() < limit,
            "the new address is never found"
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    other.abort();
    client.shutdown().await;
}
