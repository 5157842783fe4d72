//! The first problem names the cause of an incident, and a harmless event raises none.
#![allow(clippy::unwrap_used, reason = "a test may end here")]

mod shop;

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use callboard::{Client, Service};
use callboard_tests::http::Http;
use callboard_tests::port::free_port;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, needs, tls, tools, wait};
use rustix::process::Signal;

use self::Kind::{Circle, Elected, Harmless, Loud, Quiet};
use self::shop::{LIMIT, Shop, stop};

/// How long the right result must stay.
const STEADY: Duration = Duration::from_secs(30);
/// How long the cause may change among services that call each other, as the manual says.
const SETTLING: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Loud,
    Quiet,
    /// A quiet one that a new leader must find again.
    Elected,
    /// A loud one whose cause may change at first.
    Circle,
    Harmless,
}

/// A name, how it is caused, and the parts of the first problem.
type Event = (&'static str, Kind, fn(&mut Shop), &'static [&'static str]);

const EVENTS: &[Event] = &[
    (
        "payment is down",
        Loud,
        |shop| shop.happen("crash"),
        &[
            "critical | service payment | is down (exited with 2 on",
            "so checkout and frontend suffer",
            "has logged",
        ],
    ),
    (
        "all orders fail, which are 2.5 % of the calls",
        Quiet,
        |shop| shop.happen("orders"),
        &["critical | service checkout", "GET /order"],
    ),
    (
        "a steady tenth fails",
        Quiet,
        |shop| shop.happen("tenth"),
        &["critical | service payment", "status 500"],
    ),
    (
        "every call gets 401",
        Loud,
        |shop| shop.happen("key"),
        &["critical | service payment", "status 401"],
    ),
    (
        "Redis is blocked",
        Loud,
        |shop| shop.redis.signal(Signal::STOP),
        &["critical | service redis", "no response", "probably"],
    ),
    (
        "Redis is killed",
        Loud,
        |shop| shop.redis.kill(),
        &["critical | service redis", "no connection"],
    ),
    (
        "a service gets a hundred times slower",
        Quiet,
        |shop| shop.happen("slow"),
        &["critical | service payment", "ms instead of"],
    ),
    (
        "a service hangs",
        Quiet,
        |shop| shop.happen("hang"),
        &["critical | service payment"],
    ),
    (
        "all calls fail after 2 s",
        Quiet,
        |shop| shop.happen("late"),
        &["critical | service payment | 100% of calls fail"],
    ),
    (
        "the only edge is killed",
        Loud,
        |shop| shop.edge[0].kill(),
        &["critical | service edge", "vanished"],
    ),
    (
        "the edge's host is misspelt",
        Loud,
        |shop| shop.start_edge("shpo.test"),
        &["critical | edge on", "shop.test", "shpo.test"],
    ),
    (
        "an application exits with 2, nine times",
        Loud,
        crash_nine_times,
        &[
            "critical | service mail | is down (exited with 2 on",
            "9 times",
        ],
    ),
    (
        "a worker is killed",
        Loud,
        kill_a_worker,
        &["service mailer", "vanished"],
    ),
    (
        "a handler of the SDK panics",
        Quiet,
        serve_with_a_panic,
        &["critical | service rates", "the handler panicked"],
    ),
    (
        "one instance fails",
        Quiet,
        |shop| shop.happen("second"),
        &[
            "warning | service payment",
            "second on n1",
            "restart or drain",
        ],
    ),
    (
        "a bad version is deployed",
        Loud,
        |shop| shop.deploy("broken"),
        &[
            "critical | service payment",
            "after the deployment of version broken",
        ],
    ),
    (
        "an intention denies a caller",
        Loud,
        |shop| drop(shop.output("intention create -deny checkout payment")),
        &[
            "critical | service payment",
            "denied by intentions",
            "a change of its service-intentions",
        ],
    ),
    (
        "a page slows from 0.4 to 1.2 s, and most visitors give up",
        Quiet,
        |shop| after_usual(shop, "reports", ("frontend", "GET /report"), "slow-reports"),
        &[
            "critical | service frontend",
            "cancelled by the caller on GET /report",
        ],
    ),
    (
        "a service gets slow, and the leader changes",
        Elected,
        |shop| shop.happen("slow"),
        &["critical | service payment", "ms instead of"],
    ),
    (
        "two services call each other, and one breaks a route",
        Circle,
        |shop| after_usual(shop, "tax", ("checkout", "GET /tax"), "no-tax"),
        &["critical | service checkout", "GET /tax"],
    ),
    (
        "a batch job floods a service",
        Quiet,
        flood,
        &[
            "critical | service payment",
            "a rise of the calls from batch",
            "calls of batch",
        ],
    ),
    (
        "an instance is added before a fault",
        Quiet,
        add_an_instance_and_fail,
        &[
            "critical | service payment",
            "callboard calls payment lists",
        ],
    ),
    (
        "all instances of a service are stopped",
        Loud,
        stop_payment,
        &[
            "critical | service payment",
            "the stop of its last instance",
            "on n1 again",
        ],
    ),
    (
        "both edges are stopped",
        Loud,
        stop_both_edges,
        &["critical | service edge", "was stopped"],
    ),
    (
        "an upstream is mistyped on a laptop",
        Loud,
        |shop| call_ten_times(shop, "exec --service admin --upstream paymnet", "PAYMNET"),
        &["warning | service paymnet", "no instance"],
    ),
    (
        "a vendor's certificate is not trusted",
        Loud,
        call_a_vendor,
        &[
            "service vendor",
            "certificate not trusted",
            "give it the CA",
        ],
    ),
    (
        "a bot gets five 500s on a path that never worked",
        Harmless,
        |shop| shop.happen("bot"),
        &[],
    ),
    (
        "a search box cancels, and long polls are abandoned",
        Harmless,
        |shop| shop.happen("search"),
        &[],
    ),
    ("a scanner", Harmless, |shop| shop.happen("scanner"), &[]),
    (
        "a night, in which only a scanner comes",
        Harmless,
        |shop| shop.happen("night"),
        &[],
    ),
    ("a deployment", Harmless, |shop| shop.deploy("next"), &[]),
    (
        "a restart of the edge",
        Harmless,
        |shop| shop.start_edge("shop.test"),
        &[],
    ),
    ("a cron job", Harmless, run_a_job, &[]),
    (
        "a rush of visitors",
        Harmless,
        |shop| shop.happen("rush"),
        &[],
    ),
];

fn crash_nine_times(shop: &mut Shop) {
    for mesh in ["", " --mesh"].iter().cycle().take(9) {
        let mut run = shop.sidecar(&format!(
            "run --service mail --port auto{mesh} -- node -e process.exit(2)"
        ));
        assert_eq!(run.wait(LIMIT).code(), Some(2));
    }
}

fn kill_a_worker(shop: &mut Shop) {
    let mut worker = shop.sidecar("run --service mailer --upstream redis -- sleep 600");
    shop.until_shown("status", "mailer on ");
    worker.kill();
}

/// The event `usual` begins the calls to a route of a service, and `event` harms them.
fn after_usual(shop: &mut Shop, usual: &str, (service, route): (&str, &str), event: &str) {
    shop.happen(usual);
    shop.until_usual(service, route);
    shop.happen(event);
}

fn flood(shop: &mut Shop) {
    shop.add("run --service batch --upstream payment -- node shop.mjs batch");
    shop.happen("slow");
}

fn add_an_instance_and_fail(shop: &mut Shop) {
    shop.payments.push(shop.payment("third", "1"));
    shop.until_passing("payment", 3);
    shop.happen("tenth");
}

fn stop_payment(shop: &mut Shop) {
    stop(std::mem::take(&mut shop.payments));
    shop.until_shown("doctor payment", "has stopped: start it again");
}

fn stop_both_edges(shop: &mut Shop) {
    let second = format!("edge --listen {} --route shop.test=frontend", free_port());
    shop.edge.push(shop.sidecar(&second));
    wait::until_true("both edges", LIMIT, || {
        let traffic = shop.node.http.get("/v1/traffic").json();
        traffic["Processes"]
            .as_array()
            .is_some_and(|all| all.len() == 2)
    });
    stop(std::mem::take(&mut shop.edge));
}

fn call_a_vendor(shop: &mut Shop) {
    tls::certificates(shop.directory.path());
    shop.add("run --service vendor --port auto --protocol tcp -- node shop.mjs vendor");
    shop.until_passing("vendor", 1);
    call_ten_times(
        shop,
        "run --service billing --upstream vendor,tls",
        "VENDOR",
    );
}

/// `variable` is the name of the upstream in the environment.
fn call_ten_times(shop: &mut Shop, sidecar: &str, variable: &str) {
    let mut job = shop.sidecar(&format!("{sidecar} -- node shop.mjs job {variable}"));
    assert!(job.wait(LIMIT).success());
}

fn run_a_job(shop: &mut Shop) {
    call_ten_times(shop, "run --service billing --upstream payment", "PAYMENT");
    assert!(shop.output("top payment").contains("billing"));
}

fn serve_with_a_panic(shop: &mut Shop) {
    async fn handler() {
        // A real panic, without its message.
        std::panic::resume_unwind(Box::new(()));
    }

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let client = Client::builder()
        .server(shop.node.http.address.to_string())
        .build()
        .unwrap();
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let rates = Http::new(listener.local_addr().unwrap());
    let router = axum::Router::new().route("/", axum::routing::get(handler));
    let server = callboard::axum::serve(listener, router).register(&client, Service::new("rates"));
    runtime.spawn(server.run_until_drained(std::future::pending::<()>()));

    shop.until_shown("catalog services", "rates");
    for _ in 0..10 {
        assert!(
            rates
                .raw(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", LIMIT)
                .is_err()
        );
    }
    runtime.block_on(client.shutdown());
}

/// Returns when the event was named, and how. The error is what was shown instead.
fn try_event(&(_, kind, cause, parts): &Event) -> Result<String, String> {
    let mut shop = Shop::open();
    cause(&mut shop);
    if kind == Elected {
        shop.until_shown("status", "critical");
        shop = shop.elected();
    }
    let caused = Instant::now();
    // The aim for a loud one is 10 s, on a machine that has nothing else to do.
    let limit = if matches!(kind, Loud | Circle) {
        LIMIT / 4
    } else {
        LIMIT
    };

    let mut named: Option<(Duration, String)> = None;
    loop {
        let causes = shop.causes();
        let is_right = match causes.first() {
            Some(first) => kind != Harmless && parts.iter().all(|part| first.contains(part)),
            None => kind == Harmless,
        };

        let elapsed = caused.elapsed();
        match &named {
            _ if kind == Circle && elapsed < SETTLING && !is_right => named = None,
            None if is_right => named = Some((elapsed, causes.join("\n"))),
            None if kind != Harmless && elapsed < limit => {}
            Some((after, _)) if is_right && elapsed < *after + STEADY => {}
            Some(_) if is_right && kind == Harmless => return Ok("no problem".to_owned()),
            Some((after, text)) if is_right && causes.len() == 1 => {
                return Ok(format!("after {after:.0?}: {text}"));
            }
            _ => {
                return Err(format!(
                    "after {elapsed:.0?}: {causes:#?}\nfirst: {named:?}"
                ));
            }
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// `CALLBOARD_EVENTS=Redis,night` tries only the events with such a word in their names.
#[test]
#[ignore = "takes eight minutes: cargo verify long diagnosis"]
fn long_the_first_problem_names_the_cause() {
    let wanted = std::env::var("CALLBOARD_EVENTS").unwrap_or_default();
    let events: Vec<_> = EVENTS
        .iter()
        .filter(|it| wanted.split(',').any(|word| it.0.contains(word)))
        .collect();
    assert!(!events.is_empty(), "no event is named {wanted}");
    let next = AtomicUsize::new(0);
    let wrong = AtomicUsize::new(0);

    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while let Some(event) = events.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = try_event(event);
                    wrong.fetch_add(result.is_err().into(), Ordering::Relaxed);
                    println!(
                        "{}: {}",
                        event.0,
                        result.unwrap_or_else(|shown| format!("WRONG {shown}"))
                    );
                }
            });
        }
    });
    assert_eq!(wrong.into_inner(), 0);
}

#[test]
#[ignore = "needs Chromium and Redis: cargo verify"]
fn every_tool_tells_an_outage_as_one_story() {
    let shop = Shop::open();
    shop.happen("crash");
    for command in ["status", "doctor", "top"] {
        shop.until_shown(command, "checkout and frontend suffer");
    }
    shop.until_shown("status", "exited with 2");
    shop.until_shown("status", "1 critical problem");
    shop.until_shown("doctor frontend", "because of payment");

    let _chromium = needs::program("chromium");
    let mut node = Command::new("node");
    node.arg(binaries::workspace().join("tests/console/outage.mjs"));
    node.env("CALLBOARD_NPM_MODULES", tools::NPM.file("node_modules"));
    succeed(node.arg(format!("http://{}", shop.node.http.address)));
}
