//! Certificates by SNI from files that change, HTTP/2 by ALPN, and the redirect to HTTPS.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use callboard::internal::net::crypto_provider;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{port, start};
use crate::common::program::PATIENCE;
use crate::common::{Instance, Raw, Sidecar, ask, until};

/// A CA, and a directory for the files that it issues.
struct Site {
    issuer: Issuer<'static, KeyPair>,
    root: rcgen::Certificate,
    directory: TempDir,
}

impl Site {
    fn new() -> Site {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "A CA");
        Site {
            root: params.self_signed(&key).unwrap(),
            issuer: Issuer::new(params, key),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.directory.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Writes a certificate for `name` with its chain, and its key. The files may be the same.
    fn issue(&self, name: &str, [chain_file, key_file]: [&str; 2]) -> rcgen::Certificate {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let params = CertificateParams::new([name.to_owned()]).unwrap();
        let leaf = params.signed_by(&key, &self.issuer).unwrap();

        let mut chain = leaf.pem() + &self.root.pem();
        if chain_file == key_file {
            // As an editor on Windows saves it.
            chain = format!("\u{feff}{}{chain}", key.serialize_pem()).replace('\n', "\r\n");
        } else {
            self.write(key_file, &key.serialize_pem());
        }
        self.write(chain_file, &chain);
        leaf
    }

    async fn start(&self, web: &Instance) -> Sidecar {
        let directory: &Path = self.directory.path();
        let settings =
            format!("listen_http = 0\ncert_dir = {directory:?}\nroutes = ['*.test=web']");
        start(&settings, vec![("web", vec![web.endpoint("web-1")])]).await
    }

    /// Connects, offers HTTP/2, and verifies the certificate for `name`.
    async fn connect(&self, edge: &Sidecar, name: &str) -> TlsStream<TcpStream> {
        let mut roots = RootCertStore::empty();
        roots.add(self.root.der().clone()).unwrap();
        let provider = Arc::new(crypto_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];

        let socket = TcpStream::connect(port(edge, "https")).await.unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let name = name.to_owned().try_into().unwrap();
        connector.connect(name, socket).await.unwrap()
    }

    async fn chain(&self, edge: &Sidecar, name: &str) -> Vec<CertificateDer<'static>> {
        let stream = self.connect(edge, name).await;
        stream.get_ref().1.peer_certificates().unwrap().to_vec()
    }
}

#[tokio::test]
async fn each_name_gets_its_certificate_from_the_layout_of_its_tool() {
    let site = Site::new();
    let certbot = site.issue("a.test", ["a.test/fullchain.pem", "a.test/privkey.pem"]);
    site.write("a.test/cert.pem", &certbot.pem());
    site.write("a.test/chain.pem", &site.root.pem());
    let lego = site.issue("*.b.test", ["_.b.test.crt", "_.b.test.key"]);
    let secret = site.issue("c.b.test", ["secret/tls.crt", "secret/tls.key"]);
    site.write("secret/ca.crt", "");
    let joined = site.issue("d.test", ["d.pem", "d.pem"]);
    let web = Instance::named("web").await;
    let edge = site.start(&web).await;

    for (name, leaf) in [
        ("a.test", certbot),
        ("x.b.test", lego),
        ("c.b.test", secret),
        ("d.test", joined),
    ] {
        let expected = [leaf.der().clone(), site.root.der().clone()];
        assert_eq!(site.chain(&edge, name).await, expected, "{name}");
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_connection_with_http2_outlasts_a_broken_and_a_new_certificate() {
    let site = Site::new();
    let files = ["tls.crt", "tls.key"];
    let first = site.issue("a.test", files);
    let web = Instance::named("web").await;
    let edge = site.start(&web).await;
    let stream = site.connect(&edge, "a.test").await;
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);

    // The second certificate shows when the edge has read the broken file.
    site.write("tls.crt", &first.pem()[..200]);
    site.issue("b.test", ["b.crt", "b.key"]);
    let certificates =
        async || crate::common::get(edge.addresses.admin, "x", "/certificates").await;
    until(async || certificates().await.1.contains("b.test")).await;
    assert_eq!(site.chain(&edge, "a.test").await[0], *first.der());

    let second = site.issue("a.test", files);
    until(async || site.chain(&edge, "a.test").await[0] == *second.der()).await;

    let request = http::Request::get("https://a.test/x").body(()).unwrap();
    let mut client = client.ready().await.unwrap();
    let response = client.send_request(request, true).unwrap().0.await.unwrap();
    let seen = response.into_body().data().await.unwrap().unwrap();
    let seen = String::from_utf8_lossy(&seen);
    assert!(seen.contains("x-forwarded-proto: https\n"), "{seen}");
    drop(client);
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_stalled_handshake_is_closed_and_delays_no_other() {
    let site = Site::new();
    site.issue("a.test", ["tls.crt", "tls.key"]);
    let web = Instance::named("web").await;
    let edge = site.start(&web).await;

    // The beginning of a record of the handshake.
    let mut stalled = Raw::connect(port(&edge, "https")).await;
    stalled.write("\x16\x03\x01").await;
    drop(site.connect(&edge, "a.test").await);

    let closed = tokio::time::timeout(3 * PATIENCE, stalled.rest()).await;
    assert_eq!(closed.unwrap(), "");
    let failed = "callboard_sidecar_edge_refused_total{reason=\"handshake\"}";
    until(async || edge.metric(failed).await > 0).await;
    edge.end().await.unwrap();
}

#[tokio::test]
async fn plain_http_is_redirected_apart_from_the_challenge_of_acme() {
    // There is no certificate before the first challenge.
    let site = Site::new();
    let web = Instance::named("web").await;
    let edge = site.start(&web).await;
    let https = port(&edge, "https");

    for address in [port(&edge, "http"), https] {
        let get = async |host: &str, path: &str| {
            let port = address.port();
            let request = format!("GET {path} HTTP/1.1\r\nhost: {host}:{port}\r\n\r\n");
            ask(address, &request).await.0
        };
        let location = format!("location: https://a.test:{}//b?c\r\n", https.port());
        let head = get("a.test", "//b?c").await;
        assert!(head.contains(" 308 ") && head.contains(&location), "{head}");

        assert!(get("other", "/").await.contains(" 404 "));
        assert!(
            get("a.test", "/.well-known/acme-challenge/x")
                .await
                .contains(" 200 ")
        );
        assert!(
            get("a.test", "/.well-known/acme-challenge/../x")
                .await
                .contains(" 308 ")
        );
    }
    edge.end().await.unwrap();
}

#[tokio::test]
async fn a_bought_certificate_gets_its_bundle_and_wins_over_a_forgotten_one() {
    let site = Site::new();
    let forgotten = rcgen::generate_simple_self_signed(["a.b.test".to_owned()]).unwrap();
    site.write(
        "a.pem",
        &(forgotten.cert.pem() + &forgotten.signing_key.serialize_pem()),
    );

    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "An intermediate CA");
    let intermediate = params.signed_by(&key, &site.issuer).unwrap();
    site.write("ca_bundle.crt", &(site.root.pem() + &intermediate.pem()));
    let seller = Issuer::new(params, key);

    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(["*.b.test".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(3000, 1, 1);
    let bought = params.signed_by(&key, &seller).unwrap();
    site.write("certificate.crt", &bought.pem());
    site.write("private.key", &key.serialize_pem());

    let web = Instance::named("web").await;
    let edge = site.start(&web).await;
    assert_eq!(
        site.chain(&edge, "a.b.test").await,
        [bought.der().clone(), intermediate.der().clone()]
    );
    edge.end().await.unwrap();
}
