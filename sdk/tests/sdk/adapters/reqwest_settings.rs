//! What the middleware keeps of a reqwest client: redirects, default headers and later middlewares.

use std::pin::Pin;

use callboard::balance::Policy;
use callboard::reqwest::Balance;
use http::{Extensions, HeaderMap, Method, Response};
use reqwest::redirect;
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware, Error, Next};

use crate::adapters::backend::{Frames, catalog, closed_port, echo, failures, server};

fn client(balance: Balance) -> ClientWithMiddleware {
    let headers = HeaderMap::from_iter([(
        http::header::AUTHORIZATION,
        "Bearer secret".parse().unwrap(),
    )]);
    ClientBuilder::new(
        reqwest::Client::builder()
            .default_headers(headers)
            .build()
            .unwrap(),
    )
    .with(balance)
    .build()
}

/// Redirects `/STATUS?LOCATION`, and responds to other requests with their headers.
fn redirect(request: http::Request<hyper::body::Incoming>) -> Response<Frames> {
    let mut response = Response::builder();
    match request.uri().query() {
        Some(location) => {
            response = response
                .status(&request.uri().path()[1..])
                .header("location", location);
        }
        None => {
            for (name, value) in request.headers() {
                response = response.header(format!("got-{name}"), value);
            }
        }
    }
    response.body(Frames::data("")).unwrap()
}

#[tokio::test]
async fn an_unreachable_location_repeats_nothing_and_ejects_nothing() {
    let (address, received) = server(redirect).await;
    let catalog = catalog(&[address; 3]);
    let client = client(Balance::new(&catalog));
    for (done, (status, body)) in [
        (301, "pay"),
        (302, "pay"),
        (303, "pay"),
        (303, ""),
        (307, ""),
    ]
    .into_iter()
    .enumerate()
    {
        let url = format!("http://users/{status}?http://{}/", closed_port());
        assert!(
            client
                .post(url)
                .body(body)
                .send()
                .await
                .unwrap_err()
                .is_connect()
        );
        assert_eq!(received.counts().1, done + 1);
    }
    assert_eq!(failures(&catalog.balancer("users", Policy::default())), 0);
}

#[tokio::test]
async fn a_request_has_the_default_headers_and_takes_one_connection() {
    let (address, received) = server(redirect).await;
    let response = client(Balance::new(&catalog(&[address])))
        .get("http://users/")
        .send()
        .await
        .unwrap();
    assert_eq!(response.headers()["got-authorization"], "Bearer secret");
    assert!(
        !["got-content-length", "got-transfer-encoding"]
            .iter()
            .any(|name| response.headers().contains_key(*name))
    );
    assert_eq!(received.counts(), (1, 1));
}

#[tokio::test]
async fn a_body_follows_a_redirect_within_its_endpoint_only() {
    let (other, received) = echo().await;
    let client = client(Balance::new(&catalog(&[server(redirect).await.0])));
    for location in ["/orders/", "http://users/orders/"] {
        let response = client
            .post(format!("http://users/307?{location}"))
            .body("pay")
            .send()
            .await
            .unwrap();
        assert_eq!(response.url().path(), "/orders/");
        assert_eq!(response.headers()["got-content-length"], "3");
    }
    let response = client
        .post(format!("http://users/307?http://{other}/"))
        .body("pay")
        .send()
        .await
        .unwrap();
    assert_eq!((response.status().as_u16(), received.counts().1), (307, 0));
}

/// A resolver that knows no name, as on a host without the registry's DNS.
struct NoNames;

impl reqwest::dns::Resolve for NoNames {
    fn resolve(&self, _: reqwest::dns::Name) -> reqwest::dns::Resolving {
        Box::pin(async { Err("unknown name".into()) })
    }
}

fn client_without_dns(balance: Balance, policy: redirect::Policy) -> ClientWithMiddleware {
    let client = reqwest::Client::builder()
        .dns_resolver(NoNames)
        .redirect(policy);
    ClientBuilder::new(client.build().unwrap())
        .with(balance)
        .build()
}

#[tokio::test]
async fn a_get_follows_a_redirect_to_its_own_service() {
    let catalog = catalog(&[server(redirect).await.0]);
    for balance in [
        Balance::new(&catalog),
        Balance::new(&catalog).address_as_host(),
    ] {
        let client = client_without_dns(balance, redirect::Policy::default());
        for path in [
            "301?http://users/items/",
            "302?http://users/items/",
            "307?http://users:8080/items/",
            "308?http://users.service.consul/items/",
            "302?/307?http://users/301?http://users/items/",
        ] {
            for method in [Method::GET, Method::HEAD] {
                let request = client.request(method, format!("http://users/{path}"));
                let response = request.bearer_auth("own").send().await.unwrap();
                assert_eq!(response.url().path(), "/items/", "{path}");
                assert_eq!(response.headers()["got-authorization"], "Bearer own");
                assert!(!response.headers().contains_key("got-transfer-encoding"));
            }
        }

        let twice = "http://users/307?http://users/308?http://users/items/";
        let response = client.post(twice).body("pay").send().await.unwrap();
        assert_eq!(response.headers()["got-content-length"], "3");
    }
    assert_eq!(failures(&catalog.balancer("users", Policy::default())), 0);
}

#[tokio::test]
async fn a_redirect_is_not_followed_against_the_policy_to_other_services_or_for_ever() {
    let (address, received) = server(redirect).await;
    let balance = Balance::new(&catalog(&[address]));
    let client = client_without_dns(balance.clone(), redirect::Policy::none());
    let response = client.get("http://users/301?http://users/").send().await;
    assert_eq!(response.unwrap().status(), 301);
    assert_eq!(received.counts().1, 1);

    let client = client_without_dns(balance, redirect::Policy::default());
    let response = client.get("http://users/301?http://orders/").send().await;
    assert!(response.unwrap_err().is_connect());

    let long_chain = "http://users/301?".repeat(12) + "/";
    client.get(long_chain).send().await.unwrap_err();
}

#[tokio::test]
async fn a_get_that_is_redirected_to_another_host_is_answered_under_that_name() {
    let other = server(redirect).await.0;
    let (address, received) = server(redirect).await;
    let client = client(Balance::new(&catalog(&[address])));
    let url = format!("http://users/302?http://{other}/");

    let response = client.get(&url).send().await.unwrap();
    assert_eq!(response.headers()["got-host"], other.to_string());
    assert!(!response.headers().contains_key("got-authorization"));

    let before = received.counts().1;
    client.post(&url).send().await.unwrap();
    assert_eq!(received.counts().1, before + 1, "a POST is sent once");
}

#[tokio::test]
async fn with_the_address_as_host_a_redirect_has_that_of_its_location() {
    let other = server(redirect).await.0;
    let client = client(Balance::new(&catalog(&[server(redirect).await.0])).address_as_host());
    let response = client
        .get(format!("http://users/302?http://{other}/"))
        .send()
        .await
        .unwrap();
    assert_eq!(response.headers()["got-host"], other.to_string());
    assert!(!response.headers().contains_key("got-authorization"));
}

#[tokio::test]
async fn a_later_middleware_can_copy_the_request() {
    fn copying<'a>(
        request: reqwest::Request,
        extensions: &'a mut Extensions,
        next: Next<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<reqwest::Response, Error>> + Send + 'a>> {
        let copy = request
            .try_clone()
            .ok_or_else(|| Error::middleware(std::io::Error::other("a stream")));
        Box::pin(async move { next.run(copy?, extensions).await })
    }
    let (address, received) = echo().await;
    let client = ClientBuilder::from_client(client(Balance::new(&catalog(&[address]))))
        .with(copying)
        .build();
    assert_eq!(
        client
            .post("http://users/")
            .body("pay")
            .send()
            .await
            .unwrap()
            .status(),
        200
    );
    assert_eq!(received.counts().1, 1);
}
