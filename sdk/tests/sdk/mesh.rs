//! Certificates that have expired or lost their root: each side refuses them, also from the cache,
//! and says why.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard::balance::{Endpoint, Policy};
use callboard::call::{HttpService, HttpSettings};
use callboard::http::Tls;
use callboard::mesh::Mesh;
use callboard::watch::Catalog;
use callboard::{Client, Error};
use http::{Request, Response};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType, date_time_ymd,
};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// An index, and the responses by path.
type Answers = (u64, HashMap<String, Value>);

const DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";

/// Serves these responses by path. Blocking queries wait until the responses change.
async fn registry(answers: watch::Receiver<Answers>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let answers = answers.clone();
            let service = service_fn(move |request: Request<hyper::body::Incoming>| {
                let mut answers = answers.clone();
                async move {
                    let query = request.uri().query().unwrap_or_default();
                    let is_new = |(index, _): &Answers| !query.contains(&format!("index={index}"));
                    let (index, answers) = answers.wait_for(is_new).await.unwrap().clone();
                    let answer = answers.get(request.uri().path()).map(Value::to_string);
                    let status = if answer.is_some() { 200 } else { 404 };
                    let response = Response::builder()
                        .status(status)
                        .header("X-Consul-Index", index);
                    response.body(answer.unwrap_or_default())
                }
            });
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service),
            );
        }
    });
    address
}

/// Returns a new CA, and the response with its root.
fn authority() -> (CertifiedIssuer<'static, KeyPair>, (String, Value)) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(
        params,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap();
    let root = json!({
        "ID": "1",
        "Name": "root",
        "SerialNumber": 1,
        "SigningKeyID": "",
        "ExternalTrustDomain": "",
        "NotBefore": "",
        "NotAfter": "",
        "RootCert": authority.pem(),
        "IntermediateCerts": null,
        "Active": true,
        "PrivateKeyType": "ec",
        "PrivateKeyBits": 256,
        "CreateIndex": 1,
        "ModifyIndex": 1,
    });
    let roots = json!({"ActiveRootID": "1", "TrustDomain": DOMAIN, "Roots": [root]});
    (authority, ("/v1/agent/connect/ca/roots".to_owned(), roots))
}

/// Returns a certificate that is valid up to the first day of a year.
fn leaf(authority: &CertifiedIssuer<'_, KeyPair>, service: &str, year: i32) -> (String, Value) {
    let uri = format!("spiffe://{DOMAIN}/ns/default/dc/dc1/svc/{service}");
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(uri.as_str().try_into().unwrap())];
    params.not_after = date_time_ymd(year, 1, 1);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = params.signed_by(&key, authority).unwrap();
    let leaf = json!({
        "SerialNumber": "01",
        "CertPEM": certificate.pem(),
        "PrivateKeyPEM": key.serialize_pem(),
        "Service": service,
        "ServiceURI": uri,
        "ValidAfter": "",
        "ValidBefore": "",
        "CreateIndex": 1,
        "ModifyIndex": 1,
    });
    (format!("/v1/agent/connect/ca/leaf/{service}"), leaf)
}

/// Calls a service. Returns the error of the caller, which gets no response, and the result of the
/// server.
async fn call(caller: &Tls, server: &Mesh, service: &str) -> (Error, Result<(), Error>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::new("one", "127.0.0.1", listener.local_addr().unwrap().port());
    let balancer = Catalog::fixed([(service, [endpoint])]).balancer(service, Policy::default());
    let settings = HttpSettings::default().tls(caller.clone());
    let calls: HttpService<String> = HttpService::with(balancer, settings, Arc::default());
    let accepted = async {
        let (stream, _) = listener.accept().await.unwrap();
        drop(listener);
        server.authenticate(stream).await.map(drop)
    };
    let (response, accepted) = tokio::join!(calls.get("/"), accepted);
    (response.unwrap_err().into(), accepted)
}

#[tokio::test]
async fn an_expired_certificate_is_refused_with_the_reason_until_it_is_renewed() {
    let (authority, roots) = authority();
    let leaves = [leaf(&authority, "web", 4000), leaf(&authority, "old", 2001)];
    let answers = leaves.into_iter().chain([roots]);
    let answers = watch::Sender::new((1, answers.collect()));
    let registry = registry(answers.subscribe()).await;

    let client = Client::builder()
        .server(registry.to_string())
        .build()
        .unwrap();
    let web = client.mesh("web").await.unwrap();
    let old = client.mesh("old").await.unwrap();
    let from_old = old.calls_to("web").unwrap();
    let server = call(&from_old, &web, "web").await.1.unwrap_err();
    assert!(
        server.to_string().contains("certificate expired"),
        "{server}"
    );
    let (caller, _) = call(&web.calls_to("old").unwrap(), &old, "old").await;
    assert!(
        caller.to_string().contains("certificate expired"),
        "{caller}"
    );

    // The TLS settings alone keep their certificate renewed.
    drop((client, old));
    answers.send_modify(|(index, answers)| {
        *index += 1;
        answers.extend([leaf(&authority, "old", 4000)]);
    });
    let renewed = async {
        while call(&from_old, &web, "web").await.1.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), renewed)
        .await
        .unwrap();
}

#[tokio::test]
async fn no_session_outlives_its_root() {
    let (first, roots) = authority();
    let answers = watch::Sender::new((1, [leaf(&first, "web", 4000), roots].into()));
    let client = Client::builder()
        .server(registry(answers.subscribe()).await.to_string())
        .build()
        .unwrap();
    let web = client.mesh("web").await.unwrap();
    let tls = web.calls_to("web").unwrap();
    call(&tls, &web, "web").await.1.unwrap();
    answers.send_modify(|(index, answers)| {
        let (path, mut roots) = authority().1;
        roots["Roots"][0]["Name"] = "second".into();
        *index += 1;
        answers.insert(path, roots);
    });
    let replaced = async {
        while web.certificates()[1].name != "second" {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), replaced)
        .await
        .unwrap();
    call(&tls, &web, "web").await.1.unwrap_err();
}

#[tokio::test]
async fn a_start_from_the_cache_needs_a_valid_certificate_in_a_private_file() {
    use std::os::unix::fs::PermissionsExt;
    let (authority, roots) = authority();
    let answers = watch::Sender::new((
        1,
        [
            leaf(&authority, "web", 4000),
            leaf(&authority, "old", 2001),
            roots,
        ]
        .into(),
    ));
    let folder = tempfile::tempdir().unwrap();
    let cache = folder.path().join("cache");
    let builder = |address: SocketAddr| {
        Client::builder()
            .server(address.to_string())
            .cache_dir(&cache)
    };
    let client = builder(registry(answers.subscribe()).await)
        .build()
        .unwrap();
    let web = client.mesh("web").await.unwrap();
    let _old = client.mesh("old").await.unwrap();
    client.shutdown().await;
    assert_eq!(
        cache.metadata().unwrap().permissions().mode() & 0o777,
        0o700
    );

    let away = builder(([127, 0, 0, 1], callboard_tests::port::free_port()).into());
    let cached = away.clone().build().unwrap().mesh("web").await.unwrap();
    call(&cached.calls_to("web").unwrap(), &web, "web")
        .await
        .1
        .unwrap();

    for file in cache
        .read_dir()
        .unwrap()
        .flatten()
        .filter(|file| file.file_name().to_string_lossy().contains("web"))
    {
        std::fs::set_permissions(file.path(), PermissionsExt::from_mode(0o620)).unwrap();
    }
    // The paused clock skips the wait for the registry, but not the reading of files.
    tokio::time::pause();
    let client = away.watch_thread(false).build().unwrap();
    for (service, reason) in [
        ("old", "certificate expired"),
        ("web", "must be private"),
        ("new", "does not exist"),
    ] {
        let error = format!("{:?}", client.mesh(service).await.unwrap_err());
        assert!(error.contains(reason), "{error}");
    }
}
