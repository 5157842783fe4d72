//! TLS between two services with certificates of the control node: what is accepted and what is
//! refused, and calls during renewals.

use std::sync::Arc;
use std::time::Duration;

use callboard::balance::Policy;
use callboard::call::{HttpService, HttpSettings};
use callboard::http::Tls;
use callboard::mesh::Mesh;
use callboard::{Client, Error, Service};
use callboard_tests::node::Node;
use http::{Method, Response};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// Serves a service of the mesh on a free port and registers it. Returns the refused callers.
pub(crate) async fn serve(
    client: &Client,
    name: &str,
) -> (callboard::Registered, mpsc::UnboundedReceiver<Error>) {
    let mesh = client.mesh(name).await.expect("the certificate is issued");
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("binding a free port succeeds");
    let port = listener
        .local_addr()
        .expect("a bound listener has an address")
        .port();
    let (refused, refusals) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mesh = mesh.clone();
            let refused = refused.clone();
            tokio::spawn(async move {
                let stream = match mesh.accept(stream).await {
                    Ok(stream) => stream,
                    Err(error) => return drop(refused.send(error)),
                };
                let caller = stream.caller().to_owned();
                let answer = service_fn(move |_| {
                    let text = format!("hello {caller}");
                    async move { Ok::<_, std::io::Error>(Response::new(text)) }
                });
                let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                // The caller may close the connection at any time.
                let _ = builder.serve_connection(TokioIo::new(stream), answer).await;
            });
        }
    });
    let me = client
        .register(Service::new(name).port(port))
        .await
        .expect("registering succeeds");
    (me, refusals)
}

pub(crate) fn calls(client: &Client, tls: Tls) -> HttpService<String> {
    let settings = HttpSettings::default().tls(tls);
    client
        .http_with("users", Policy::default(), settings, Arc::default())
        .expect("the name is valid")
}

pub(crate) async fn greet(calls: &HttpService<String>) -> Result<String, Error> {
    calls.get("/").await?.into_body().text().await
}

/// Waits until a caller was refused for a reason. A call is tried again, so each failed one is
/// refused several times.
pub(crate) async fn until_refused(refusals: &mut mpsc::UnboundedReceiver<Error>, reason: &str) {
    let refused = async {
        while !refusals
            .recv()
            .await
            .expect("the server runs")
            .to_string()
            .contains(reason)
        {}
    };
    crate::contract::in_time(reason, refused).await;
}

pub(crate) fn calls_to(mesh: &Mesh, service: &str) -> Tls {
    mesh.calls_to(service).expect("TLS is available")
}

#[test]
fn only_allowed_services_of_the_mesh_connect() {
    let node = Node::dev();
    let foreign = Node::dev();
    crate::contract::block_on(async {
        let client = Client::builder()
            .server(node.http.address.to_string())
            .build()
            .expect("the settings are valid");
        let (_me, mut refusals) = serve(&client, "users").await;
        let web = client.mesh("web").await.expect("the certificate is issued");
        assert_eq!(
            greet(&calls(&client, calls_to(&web, "users")))
                .await
                .expect("the call is allowed"),
            "hello web"
        );

        let wrong = greet(&calls(&client, calls_to(&web, "orders")))
            .await
            .expect_err("another service responds");
        assert!(
            wrong
                .to_string()
                .contains("is for service users, not orders"),
            "{wrong}"
        );
        until_refused(&mut refusals, "alert").await;

        let other = Client::builder()
            .server(foreign.http.address.to_string())
            .build()
            .expect("the settings are valid");
        let stranger = other.mesh("web").await.expect("the certificate is issued");
        let unknown = greet(&calls(&client, calls_to(&stranger, "users")))
            .await
            .expect_err("another authority");
        assert!(unknown.to_string().contains("UnknownIssuer"), "{unknown}");
        until_refused(&mut refusals, "alert").await;

        let path = "/v1/connect/intentions/exact?source=web&destination=users";
        let denied = client
            .raw()
            .request(Method::PUT, path, r#"{"Action": "deny"}"#)
            .await
            .expect("the node responds");
        assert!(denied.status.is_success(), "{denied:?}");
        let denied = async {
            while greet(&calls(&client, calls_to(&web, "users")))
                .await
                .is_ok()
            {}
        };
        crate::contract::in_time("the denial", denied).await;
        until_refused(&mut refusals, "service web is not allowed").await;
        other.shutdown().await;
        client.shutdown().await;
    });
}

/// The certificate must be that of the service which receives the call.
#[test]
fn rules_lead_calls_to_another_service_of_the_mesh() {
    let node = Node::dev();
    crate::contract::block_on(async {
        let client = Client::builder()
            .server(node.http.address.to_string())
            .build()
            .expect("the settings are valid");
        let (_me, _refusals) = serve(&client, "users").await;
        let web = client.mesh("web").await.expect("the certificate is issued");
        let names: Vec<String> = web
            .certificates()
            .into_iter()
            .map(|certificate| certificate.name)
            .collect();
        assert!(
            names.len() == 2 && names[0].starts_with("spiffe://") && names[0].ends_with("/svc/web"),
            "{names:?}"
        );
        assert!(
            !web.certificates()[0].issuer.is_empty(),
            "{:?}",
            web.certificates()
        );

        let redirect =
            r#"{"Kind": "service-resolver", "Name": "people", "Redirect": {"Service": "users"}}"#;
        let written = client
            .raw()
            .request(Method::PUT, "/v1/config", redirect)
            .await
            .expect("the node responds");
        assert!(written.status.is_success(), "{written:?}");
        let settings = HttpSettings::default().tls(calls_to(&web, "people"));
        let people: HttpService<String> = client
            .http_with("people", Policy::default(), settings, Arc::default())
            .expect("the name is valid");
        assert!(people.rules_known(crate::contract::TIME_MAX).await);
        assert_eq!(
            greet(&people).await.expect("the rule leads to users"),
            "hello web"
        );
        client.shutdown().await;
    });
}

#[test]
#[ignore = "slow: cargo verify"]
fn no_call_fails_while_certificates_are_renewed() {
    const CALLS: usize = 2_000;
    // Each renews the certificates of both services. The node keeps at most 16 roots.
    const ROTATIONS: usize = 12;
    let node = Node::dev();
    crate::contract::block_on(async {
        let client = Client::builder()
            .server(node.http.address.to_string())
            .build()
            .expect("the settings are valid");
        let (_me, _refusals) = serve(&client, "users").await;
        let web = client.mesh("web").await.expect("the certificate is issued");
        let tls = calls_to(&web, "users");
        let renewing = async {
            for turn in 0..ROTATIONS {
                // A new root, and so new certificates for both sides.
                let bits = [256, 384][turn % 2];
                let body = format!(
                    r#"{{"Provider": "consul", "Config": {{"PrivateKeyType": "ec", "PrivateKeyBits": {bits}}}}}"#
                );
                let done = client
                    .raw()
                    .request(Method::PUT, "/v1/connect/ca/configuration", body)
                    .await;
                let done = done.expect("the node responds");
                assert!(done.status.is_success(), "{done:?}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let calling = async {
            let mut kept = calls(&client, tls.clone());
            for turn in 0..CALLS {
                // Every hundredth call needs new connections.
                if turn % 100 == 0 {
                    kept = calls(&client, tls.clone());
                }
                assert_eq!(
                    greet(&kept).await.expect("no call fails"),
                    "hello web",
                    "call {turn}"
                );
            }
        };
        tokio::join!(renewing, calling);
        println!(
            "figure: {CALLS} calls during {} renewals of certificates, 0 failed",
            2 * ROTATIONS
        );
        client.shutdown().await;
    });
}
