//! Logins that depend on another server: one that publishes keys, and the API server of Kubernetes.
//! The test plays both.
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use callboard::internal::net::crypto_provider;
use callboard_tests::http::{Http, Reply};
use callboard_tests::node::{MANAGEMENT, Node};
use callboard_tests::tls::certificates;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

/// Gives the response for the body of a request; null stands for status 503.
type Respond = Box<dyn Fn(&Value) -> Value + Send>;

/// An HTTPS server with a CA of its own.
struct Remote {
    url: String,
    ca: String,
    respond: Arc<Mutex<Respond>>,
}

impl Remote {
    fn start() -> Remote {
        let directory = tempfile::tempdir().unwrap();
        let file = |name| directory.path().join(name);
        certificates(directory.path());
        let chain = vec![CertificateDer::from_pem_file(file("dc1-server-consul-0.pem")).unwrap()];
        let key = PrivateKeyDer::from_pem_file(file("dc1-server-consul-0-key.pem")).unwrap();
        let provider = Arc::new(crypto_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key);
        let tls = Arc::new(tls.unwrap());

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let remote = Remote {
            url: format!("https://{}", listener.local_addr().unwrap()),
            ca: std::fs::read_to_string(file("consul-agent-ca.pem")).unwrap(),
            respond: Arc::new(Mutex::new(Box::new(|_| Value::Null))),
        };
        let respond = remote.respond.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let connection = ServerConnection::new(tls.clone()).unwrap();
                // A client that does not trust the CA ends the handshake.
                let _ = serve(StreamOwned::new(connection, socket), &respond);
            }
        });
        remote
    }

    fn respond_with(&self, respond: impl Fn(&Value) -> Value + Send + 'static) {
        *self.respond.lock() = Box::new(respond);
    }
}

fn serve(
    stream: StreamOwned<ServerConnection, TcpStream>,
    respond: &Mutex<Respond>,
) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut length = 0;
    for line in reader.by_ref().lines() {
        let line = line?;
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse().unwrap();
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;

    let response = respond.lock()(&serde_json::from_slice(&body).unwrap_or_default());
    let status = if response.is_null() { 503 } else { 200 };
    let response = response.to_string();
    let stream = reader.get_mut();
    write!(
        stream,
        "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{response}",
        response.len()
    )?;
    stream.flush()
}

/// A key of an issuer.
struct Key {
    id: &'static str,
    pair: rcgen::KeyPair,
}

impl Key {
    fn new(id: &'static str) -> Key {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Key { id, pair }
    }

    fn public(&self) -> Value {
        let (x, y) = self.pair.public_key_raw()[1..].split_at(32);
        let [x, y] = [x, y].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate));
        json!({"use": "sig", "kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y})
    }

    /// The identity of a service in a job of Nomad.
    fn token(&self) -> String {
        let header = json!({"alg": "ES256", "kid": self.id});
        let claims = json!({"aud": "consul.io", "iat": 1, "exp": 9e9, "nomad_service": "web"});
        let message = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");

        let random = SystemRandom::new();
        let private = self.pair.serialize_der();
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &private, &random);
        let signature = key.unwrap().sign(&random, message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// The modulus of an RSA key that OpenSSL has made for this test. Nomad signs with such keys.
const RSA_MODULUS: &str = "\
    wSodt7JlUPrNZjzIv1tnnONbwMnyGAal6VSpXRVK_EvZhWp8OClwtvJqfLGHl4jjF5s4nkq3umDKgH7kQnP_TU8RP-8g\
    wzdipDaZtX-S3qNFcUHBnZ4QqCePoSYRlxYrY7xn0xFaEmP5ypV5-oumcJrED1FAtfZfw3L9b1yKw5kfZrzEnTQpDPx-\
    lK83XA84yp1caC_wKWM3wsvgdfM2lqmCERIafsfnvT-TZBn4YLnXDjginHO2BEaN6w5rC8TSOg3uj0fi0GTAjXI4OUJQ\
    CXZXGGa6CalrMvAPj84gJpyvumSNYkmOWcp0ubvDZMhA5jbPvGoo_ho-jAW31rmIqQ";
/// The claims of [`Key::token`], signed with that key.
const RSA_TOKEN: &str = "\
    eyJhbGciOiJSUzI1NiIsImtpZCI6InJzYSIsInR5cCI6IkpXVCJ9.eyJhdWQiOiJjb25zdWwuaW8iLCJpYXQiOjEsImV\
    4cCI6OTAwMDAwMDAwMCwibm9tYWRfc2VydmljZSI6IndlYiJ9.t4XzWlEjxR1gcMEgsGETtpV2xMuoAKwa-94p2zKn02\
    6LHrxHS0Lil7utc1hmKmYzV7VY9nCDj-5YHEB3DdL-hvRDZGRfc-mQxYuA98r_fKaEPX85qKmlnz0Y7Ue-bXAiZTkyzT\
    PaWSUfHED-pPnBbY3Nd0wfyOnIRi6z1hvmi6A0u34pxP2qmOqYUJNF-vx3MlReneMdjFNukN01zrY2h3BuRNPiOqHJKJ\
    avvGLONtNuZmHgI1Tyu2a0RqKELpDO0fYd9ykCLZbqKms3600H128jQzHVqyN7AKYegZfnFZxfwiwY92CHWZ8oTkqNcf\
    SecLK9RTIpvgw8_lslEgyP3Q";

fn guarded(start: fn(&[&str]) -> Node) -> (Node, Http) {
    let tokens = format!(r#"tokens {{ initial_management = "{MANAGEMENT}" }}"#);
    let acl = format!(r#"-hcl=acl {{ enabled = true default_policy = "deny" {tokens} }}"#);
    let node = start(&[&acl]);
    let admin = node.http.with_token(MANAGEMENT);
    (node, admin)
}

fn write_method(admin: Http, path: &str, kind: &str, config: &Value) -> Reply {
    let method = json!({"Name": "m", "Type": kind, "Config": config});
    admin.put(&format!("/v1/acl/auth-method{path}"), method.to_string())
}

fn write_rule(admin: Http, selector: &str, name: &str) -> Reply {
    let rule =
        json!({"AuthMethod": "m", "Selector": selector, "BindType": "service", "BindName": name});
    admin.put("/v1/acl/binding-rule", rule.to_string())
}

fn log_in(node: &Node, token: &str) -> Reply {
    let body = json!({"AuthMethod": "m", "BearerToken": token}).to_string();
    let reply = node.http.request("POST", "/v1/acl/login", body.as_bytes());
    reply.unwrap()
}

#[track_caller]
fn check(reply: &Reply, status: u16, part: &str) {
    let text = reply.text();
    assert!(
        reply.status == status && text.contains(part),
        "{} {text}",
        reply.status
    );
}

/// The service identity in the response to a login.
const GRANTED: &str = r#""web""#;

#[test]
fn keys_are_fetched_at_a_login_and_follow_a_rotation() {
    let issuer = Remote::start();
    let (node, admin) = guarded(Node::client_agent);
    let mut config = json!({
        "JWKSURL": format!("{}/.well-known/jwks.json", issuer.url),
        "JWKSCACert": issuer.ca,
        "BoundAudiences": ["consul.io"],
        "ClaimMappings": {"nomad_service": "nomad_service"},
    });
    _ = write_method(admin, "", "jwt", &config).ok();
    _ = write_rule(admin, "nomad_service in value", "${value.nomad_service}").ok();
    let [old, new] = ["old", "new"].map(Key::new);
    let publish = |key: &Key| {
        let keys = json!({"keys": [{"kty": "unknown"}, key.public()]});
        issuer.respond_with(move |_| keys.clone());
    };

    check(
        &log_in(&node, &old.token()),
        500,
        "JWKSURL failed: status 503",
    );
    publish(&old);
    check(&log_in(&node, &old.token()), 200, GRANTED);
    check(&log_in(&node, &Key::new("old").token()), 403, "not signed");

    publish(&new);
    check(&log_in(&node, &new.token()), 200, GRANTED);
    check(&log_in(&node, &old.token()), 403, "not signed");

    let rsa = json!({"kty": "RSA", "kid": "rsa", "alg": "RS256", "n": RSA_MODULUS, "e": "AQAB"});
    let both = json!({"keys": [new.public(), rsa]});
    issuer.respond_with(move |_| both.clone());
    check(&log_in(&node, RSA_TOKEN), 200, GRANTED);

    issuer.respond_with(|_| Value::Null);
    check(&log_in(&node, &new.token()), 200, GRANTED);

    publish(&new);
    config["JWKSCACert"] = Remote::start().ca.into();
    _ = write_method(admin, "/m", "jwt", &config).ok();
    check(&log_in(&node, &new.token()), 500, "certificate");
}

#[test]
fn mistakes_in_methods_and_rules_are_refused_at_the_write() {
    let (_node, admin) = guarded(Node::dev_with);
    let cluster =
        |host: &str, ca: &str| json!({"Host": host, "CACert": ca, "ServiceAccountJWT": "t"});
    let url = "https://127.0.0.1:1";
    for (kind, config, part) in [
        ("kubernetes", json!({"Audience": ["a"]}), "\"Audience\""),
        ("kubernetes", json!({"Host": url}), "needs Host, CACert"),
        ("kubernetes", cluster(url, "text"), "CACert is not"),
        (
            "kubernetes",
            cluster("ftp://a", &Remote::start().ca),
            "Host",
        ),
        ("jwt", json!({"JWKSURL": "keys.json"}), "JWKSURL must be"),
        (
            "jwt",
            json!({"JWKSURL": url, "JWKSCACert": "a"}),
            "JWKSCACert",
        ),
    ] {
        check(&write_method(admin, "", kind, &config), 500, part);
    }

    _ = write_method(admin, "", "kubernetes", &json!({})).ok();
    for (selector, name, part) in [
        ("serviceaccount.namspace != untrusted", "web", "namspace"),
        (
            "value.team != shop",
            "web",
            "which has serviceaccount.namespace",
        ),
        (
            "",
            "${serviceaccount.nmae}",
            "BindName: \"serviceaccount.nmae",
        ),
    ] {
        check(&write_rule(admin, selector, name), 500, part);
    }
    assert_eq!(admin.get("/v1/acl/binding-rules").json(), json!([]));
}

/// Responds to a token review. A token is the audience that it is meant for. The token `blind`
/// belongs to an authenticator that knows no audiences.
fn review(request: &Value) -> Value {
    let token = &request["spec"]["token"];
    let audiences = request["spec"]["audiences"].as_array();
    let user = json!({"username": "system:serviceaccount:default:web"});
    let status = if token == "blind" {
        json!({"authenticated": true, "user": user})
    } else if audiences.is_some_and(|audiences| audiences.contains(token)) {
        json!({"authenticated": true, "user": user, "audiences": [token]})
    } else {
        json!({"error": "the token has other audiences"})
    };
    json!({"status": status})
}

#[test]
fn kubernetes_is_asked_for_the_audiences_and_its_reason_is_passed_on() {
    let api_server = Remote::start();
    api_server.respond_with(review);
    let (node, admin) = guarded(Node::dev_with);
    let config = json!({
        "Host": api_server.url,
        "CACert": api_server.ca,
        "ServiceAccountJWT": "reviewer",
        "Audiences": ["callboard"],
    });
    _ = write_method(admin, "", "kubernetes", &config).ok();
    let selector = "serviceaccount.namespace != untrusted";
    _ = write_rule(admin, selector, "${serviceaccount.name}").ok();

    check(&log_in(&node, "callboard"), 200, GRANTED);
    check(
        &log_in(&node, "vault"),
        403,
        "the token has other audiences",
    );
    check(&log_in(&node, "blind"), 403, "none of the Audiences");
}
