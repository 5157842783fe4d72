//! An edge gets its certificate after a fault of the CA, of its account, or of the registry.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use callboard_tests::node::Node;
use callboard_tests::problems::until_listed;
use callboard_tests::wait;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};

use super::edge::Edge;
use super::front::{Front, problem};
use super::pebble::Pebble;
use super::{LIMIT, SIX_DAYS, renew_now, start_web, stored_host};

fn until_replaced(edge: &Edge, pebble: &Pebble, old: &str) {
    wait::until_true("the next certificate", LIMIT, || {
        edge.until_served("shop.test", pebble) != old
    });
}

/// Closes an account, as its owner can with another client.
fn deactivate(pebble: &Pebble, account: &Value) {
    let random = SystemRandom::new();
    let der = rcgen::KeyPair::from_pem(account["Key"].as_str().unwrap())
        .unwrap()
        .serialize_der();
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der, &random).unwrap();
    let url = account["Url"].as_str().unwrap();
    let path = &url[url.find("/my-account").unwrap()..];
    let encode = |value: Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());

    // Pebble refuses some nonces.
    wait::until_true("the deactivation", LIMIT, || {
        let nonce = pebble.curl(
            pebble.port,
            "/nonce-plz",
            &["--write-out", "%header{replay-nonce}"],
        );
        let protected = encode(json!({"alg": "ES256", "kid": url, "url": url, "nonce": nonce}));
        let payload = encode(json!({"status": "deactivated"}));
        let signature = key
            .sign(&random, format!("{protected}.{payload}").as_bytes())
            .unwrap();
        let signature = BASE64_URL_SAFE_NO_PAD.encode(signature);
        let body = json!({"protected": protected, "payload": payload, "signature": signature});
        let arguments = [
            "-H",
            "content-type: application/jose+json",
            "-d",
            &body.to_string(),
        ];
        pebble
            .curl(pebble.port, path, &arguments)
            .contains("deactivated")
    });
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn an_order_that_the_ca_has_spoilt_is_given_up() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let mut pebble = Pebble::start(SIX_DAYS);
    let front = Front::of(&mut pebble);

    // The first order is invalid from its finalization on, for ever.
    let mut spoilt = None;
    front.set(move |_, mut order| {
        if order["status"] == "processing" && order["finalize"].is_string() {
            spoilt.get_or_insert_with(|| order["finalize"].clone());
        }
        (spoilt.as_ref() == Some(&order["finalize"])).then(|| {
            order["status"] = json!("invalid");
            order["error"] = problem("serverInternal");
            (200, order)
        })
    });
    let edge = Edge::start(node.http.address, &pebble, &[]);
    pebble.door.lead_to(edge.http);

    let _problem = until_listed(
        node.http,
        "edge",
        "(serverInternal); next attempt within 1 min",
    );
    assert_eq!(stored_host(node.http, &pebble)["Order"], Value::Null);
    renew_now(node.http);
    edge.until_served("shop.test", &pebble);
    assert_eq!(pebble.orders(), 2);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn each_refusal_has_its_own_remedy_and_none_is_final() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let mut pebble = Pebble::start(SIX_DAYS);
    let front = Front::of(&mut pebble);

    front.set(|path, _| (path == "/nonce-plz").then_some((503, Value::Null)));
    let edge = Edge::start(node.http.address, &pebble, &[]);
    pebble.door.lead_to(edge.http);
    let _problem = until_listed(node.http, "edge", "the CA is not available (status 503");

    let mut terms = problem("userActionRequired");
    terms["instance"] = json!("https://ca.test/terms");
    let mut compound = problem("compound");
    compound["subproblems"] = json!([problem("caa")]);
    for (body, words) in [
        (terms, "the CA waits for you (see https://ca.test/terms"),
        (compound, "allow the CA in the CAA records"),
        (
            problem("rejectedIdentifier"),
            "correct the host in the route",
        ),
    ] {
        front.set(move |path, _| (path == "/order-plz").then(|| (403, body.clone())));
        renew_now(node.http);
        let _problem = until_listed(node.http, "edge", words);
    }

    front.set(|_, _| None);
    renew_now(node.http);
    edge.until_served("shop.test", &pebble);
    assert_eq!(pebble.accounts(), 1);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn a_deactivated_account_is_replaced() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let edge = Edge::start(node.http.address, &pebble, &[]);
    pebble.door.lead_to(edge.http);
    let old = edge.until_served("shop.test", &pebble);

    let stored = node.http.get("/v1/acme/state/edge").ok().json();
    deactivate(&pebble, &stored["State"][pebble.directory()]["Account"]);
    renew_now(node.http);
    until_replaced(&edge, &pebble, &old);
    assert_eq!((pebble.accounts(), pebble.orders()), (2, 2));
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn advice_to_renew_at_once_is_followed_on_the_first_day() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let first = Edge::start(node.http.address, &pebble, &[]);
    pebble.door.lead_to(first.http);
    let old = first.until_served("shop.test", &pebble);

    let window = json!({"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"});
    let advice = json!({
        "Certificate": stored_host(node.http, &pebble)["Certificate"]["Chain"],
        "ARIResponse": json!({"suggestedWindow": window}).to_string(),
    });
    pebble.manage("/set-renewal-info/", &["-d", &advice.to_string()]);

    // Pebble wants to be asked again in six hours, but an edge also asks at its start.
    let _second = Edge::start(node.http.address, &pebble, &[]);
    until_replaced(&first, &pebble, &old);
    assert_eq!(pebble.orders(), 2);
}

#[test]
#[ignore = "needs Pebble: cargo verify"]
fn a_registry_that_has_lost_its_data_gets_the_certificate_back_from_the_cache() {
    let node = Node::dev();
    let _web = start_web(node.http);
    let pebble = Pebble::start(SIX_DAYS);
    let cache = tempfile::tempdir().unwrap();
    let flags = ["--cache-dir", cache.path().to_str().unwrap()];
    let mut edge = Edge::start(node.http.address, &pebble, &flags);
    pebble.door.lead_to(edge.http);
    let serial = edge.until_served("shop.test", &pebble);

    // The running edge writes it back, and its cache keeps it meanwhile.
    assert_eq!(node.http.delete("/v1/acme/state/edge").json(), json!(true));
    wait::until_true("the certificate in the registry", LIMIT, || {
        stored_host(node.http, &pebble)["Certificate"].is_object()
    });
    edge.process.terminate();
    assert!(edge.process.wait(LIMIT).success());

    let empty = Node::dev();
    let _web = start_web(empty.http);
    let restarted = Edge::start(empty.http.address, &pebble, &flags);
    assert_eq!(restarted.until_served("shop.test", &pebble), serial);
    wait::until_true("the certificate in the new registry", LIMIT, || {
        stored_host(empty.http, &pebble)["Certificate"].is_object()
    });
    let without_cache = Edge::start(empty.http.address, &pebble, &[]);
    assert_eq!(without_cache.until_served("shop.test", &pebble), serial);
    assert_eq!((pebble.accounts(), pebble.orders()), (1, 1));
}
