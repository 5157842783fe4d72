//! Whatever fails at whichever stage of a call, a POST reaches applications at most once, through
//! every front.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use callboard_tests::port::free_port;
use callboard_tests::seed::seed;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use serde_json::json;
use tokio::sync::Notify;
use tower::BoxError;

use super::front::Options;
use super::{instance, row};

/// What an instance does with a request. A number is a status, with a location if it is a redirect.
const FAULTS: [&str; 14] = [
    "close",
    "read-close",
    "reset",
    "late",
    "short-body",
    "last",
    "200",
    "429",
    "503",
    "301",
    "302",
    "303",
    "307",
    "308",
];

/// How often each path has arrived.
type Arrivals = Arc<Mutex<BTreeMap<String, u32>>>;

/// Responds to `/FAULT/PORT-OF-LOCATION/NUMBER`. `close` ends the connection.
async fn respond(
    request: Request<Incoming>,
    close: Arc<Notify>,
) -> Result<Response<String>, BoxError> {
    let (head, body) = request.into_parts();
    let [_, fault, port, _] = head.uri.path().split('/').collect::<Vec<_>>()[..] else {
        panic!("{}", head.uri)
    };
    if fault != "close" {
        body.collect().await?;
    }
    let response = Response::builder().header("location", format!("http://127.0.0.1:{port}/"));
    let response = match fault {
        "close" | "read-close" => {
            close.notify_one();
            std::future::pending().await
        }
        "reset" => return Err("the stream is reset".into()),
        "late" => {
            tokio::time::sleep(Duration::from_millis(700)).await;
            response
        }
        "short-body" => response.header("content-length", 9),
        "last" => response.header("connection", "close"),
        status => response.status(status),
    };
    Ok(response.body(String::new())?)
}

async fn faulty(arrivals: Arrivals) -> u16 {
    instance::listen(move |stream| {
        let arrivals = Arc::clone(&arrivals);
        async move {
            let close = Arc::new(Notify::new());
            let service = hyper::service::service_fn(|request: Request<Incoming>| {
                *arrivals
                    .lock()
                    .unwrap()
                    .entry(request.uri().path().to_owned())
                    .or_default() += 1;
                respond(request, Arc::clone(&close))
            });
            let builder = Builder::new(TokioExecutor::new());
            tokio::select! {
                _ = builder.serve_connection(TokioIo::new(stream), service) => {}
                () = close.notified() => {}
            }
        }
    })
    .await
}

#[test]
fn a_post_arrives_at_most_once() {
    row("retries", async |cell| {
        let arrivals = Arrivals::default();
        for name in ["a", "b", "c"] {
            cell.register("", name, faulty(Arc::clone(&arrivals)).await);
        }
        let locations = [
            free_port(),
            instance::broken().await.0,
            instance::healthy("busy", None).await,
        ];
        cell.register("", "closed", locations[0]);
        let destination = json!({"RequestTimeout": "500ms"});
        cell.write(
            "",
            "router",
            json!({
                "Routes": [
                    {"Match": {"HTTP": {"PathPrefix": "/late"}}, "Destination": destination},
                ],
            }),
        );
        let caller = cell
            .caller(Options {
                pooled: true,
                ..Options::default()
            })
            .await?;

        let mut random = fastrand::Rng::with_seed(seed());
        let mut cases: Vec<_> = FAULTS
            .iter()
            .flat_map(|fault| locations.map(|port| (fault, port)))
            .collect();
        random.shuffle(&mut cases);
        for (number, (fault, port)) in cases.iter().enumerate() {
            let body = "x".repeat(random.choice([0, 3, 200_000]).unwrap());
            // The first call leaves a connection to reuse. Only the arrivals matter, not the
            // results.
            let _ = caller.call("POST", &format!("/200/0/{number}")).await;
            let _ = caller
                .call_with("POST", &format!("/{fault}/{port}/{number}"), body)
                .await;
        }
        let arrivals = arrivals.lock().unwrap();
        assert!(
            arrivals.len() > cases.len(),
            "most calls reach an instance: {arrivals:?}"
        );
        assert!(arrivals.values().all(|count| *count == 1), "{arrivals:?}");
        Ok(())
    });
}
