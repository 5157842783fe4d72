//! Retries, pauses, deadlines, hedging and limits of calls, over pipes in memory and in paused
//! time.

use std::sync::Arc;
use std::time::Duration;

use crate::world::{Action, Calls, World, balancer, get, read, request, status};
use bytes::Bytes;
use callboard::call::{
    BreakerSettings, Deadline, HedgeSettings, HttpService, HttpSettings, LimitSettings,
    PropagatedContext, Reason, RetryBudget, RetryPolicy, UNDELIVERED,
};
use callboard::internal::HttpServiceExt as _;
use http::Method;
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::time::Instant;

fn gateway(world: &World) -> HttpSettings {
    HttpSettings {
        retry: RetryPolicy::gateway(),
        ..world.settings()
    }
}

fn bad(host: &str, _: usize) -> Action {
    status(if host == "bad" { 503 } else { 200 })
}

#[tokio::test(start_paused = true)]
async fn a_gateway_error_is_retried_when_the_policy_says_so() {
    let world = World::new(bad);
    let calls = world.calls(&["bad", "good"], gateway(&world));
    assert_eq!(
        read(calls.send(get()).await.unwrap()).await,
        (200, "good".into())
    );
    let sent = world.sent();
    assert_eq!(
        (
            sent[0].header("callboard-attempt"),
            sent[1].header("callboard-attempt")
        ),
        (None, Some("2"))
    );
    let counts = calls.stats().counts();
    assert_eq!(
        (
            counts.calls,
            counts.answered,
            counts.retries,
            counts.failures()
        ),
        (1, 1, 1, 0)
    );
    let plain = world.calls(&["bad", "good"], world.settings());
    assert_eq!(
        read(plain.send(get()).await.unwrap()).await.0,
        503,
        "by default a response is not retried"
    );
    let post = calls.send(request(Method::POST, "pay")).await.unwrap();
    assert_eq!(
        read(post).await.0,
        503,
        "a POST may have been processed and is not repeated"
    );
}

#[tokio::test(start_paused = true)]
async fn the_last_response_is_returned_when_all_attempts_fail() {
    let world = World::new(|_, _| status(503));
    let calls = world.calls(&["bad", "worse"], gateway(&world));
    let (code, _) = read(calls.send(get()).await.unwrap()).await;
    assert_eq!((code, world.sent().len()), (503, 3));
    let stats = calls.balancer().snapshot();
    let in_flight: u64 = stats
        .members()
        .iter()
        .map(|member| member.stats().in_flight())
        .sum();
    assert_eq!(in_flight, 0, "the withheld responses are dropped");
}

#[tokio::test(start_paused = true)]
async fn only_a_body_up_to_the_limit_is_sent_again() {
    let world = World::new(|host, _| {
        if host == "bad" {
            Action::Close
        } else {
            status(200)
        }
    });
    let calls = world.calls(&["bad", "good"], world.settings());
    assert_eq!(
        read(calls.send(request(Method::PUT, "small")).await.unwrap())
            .await
            .1,
        "good"
    );
    assert_eq!(
        world
            .sent()
            .iter()
            .map(|sent| &sent.body[..])
            .collect::<Vec<_>>(),
        [b"small", b"small"]
    );
    let retry = RetryPolicy {
        body_max: 4,
        ..RetryPolicy::default()
    };
    let calls = world.calls(
        &["bad", "good"],
        HttpSettings {
            retry,
            ..world.settings()
        },
    );
    let error = calls.send(request(Method::PUT, "large")).await.unwrap_err();
    assert_eq!((error.reason, error.attempts.len()), (Reason::Broken, 1));
    let retry = RetryPolicy {
        any_method: true,
        ..RetryPolicy::default()
    };
    let calls = world.calls(
        &["bad", "good"],
        HttpSettings {
            retry,
            ..world.settings()
        },
    );
    assert_eq!(
        read(calls.send(request(Method::POST, "twice")).await.unwrap())
            .await
            .1,
        "good",
        "the policy allows any method"
    );
}

fn refusal(reason: &str) -> Action {
    Action::Respond(
        503,
        vec![
            (UNDELIVERED, reason.to_owned()),
            ("retry-after", "1".to_owned()),
        ],
    )
}

#[tokio::test(start_paused = true)]
async fn refusals_do_not_use_up_attempts_and_only_a_dead_application_is_ejected_at_once() {
    let world = World::new(|host, _| match host {
        "good" => status(200),
        "dead" => refusal("unreachable"),
        _ => refusal("overloaded"),
    });
    let calls = world.calls(
        &["busy", "crowded", "dead", "full", "good"],
        world.settings(),
    );
    let mut retried = request(Method::POST, "pay");
    retried
        .headers_mut()
        .insert("callboard-attempt", "2".parse().unwrap());
    assert_eq!(
        read(calls.send(retried).await.unwrap()).await,
        (200, "good".into())
    );
    assert!(world.sent().len() == 5 && world.sent().iter().all(|sent| sent.body == "pay"));
    let snapshot = calls.balancer().snapshot();
    let failures: Vec<u64> = snapshot
        .members()
        .iter()
        .map(|member| member.stats().failures())
        .collect();
    assert_eq!((failures, snapshot.ejected_len()), (vec![1, 1, 1, 1, 0], 1));
}

#[tokio::test(start_paused = true)]
async fn the_last_refusal_is_returned_at_once_and_without_its_mark() {
    let never = |world: &World| HttpSettings {
        retry: RetryPolicy::never(),
        ..world.settings()
    };
    type Settings = fn(&World) -> HttpSettings;
    let cases: [(Settings, _, _); 3] = [
        (World::settings, RetryBudget::default(), "two"),
        (World::settings, RetryBudget::new(0.0, 0), "one"),
        (never, RetryBudget::default(), "one"),
    ];
    for (settings, budget, last) in cases {
        let world = World::new(|_, _| refusal("overloaded"));
        let begun = Instant::now();
        let calls = Calls::with(
            balancer(&["one", "two"]),
            settings(&world),
            Arc::new(budget),
        );
        let response = calls.send(request(Method::POST, "pay")).await.unwrap();
        assert!(!response.headers().contains_key(UNDELIVERED));
        assert_eq!(
            (read(response).await, begun.elapsed()),
            ((503, last.into()), Duration::ZERO)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_does_not_hide_that_a_later_attempt_was_delivered() {
    let world = World::new(|host, _| {
        if host == "a" {
            refusal("overloaded")
        } else {
            Action::Close
        }
    });
    let error = world
        .calls(&["a", "b", "c"], world.settings())
        .send(request(Method::POST, "pay"))
        .await
        .unwrap_err();
    assert_eq!(
        (error.reason, error.is_unsent(), world.count("c")),
        (Reason::Broken, false, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_refused_body_is_sent_again_up_to_the_limit() {
    let world = World::new(|host, _| {
        if host == "full" {
            refusal("overloaded")
        } else {
            status(200)
        }
    });
    for (length, host) in [(64 * 1024, "good"), (64 * 1024 + 1, "full")] {
        let post = request(Method::POST, "").map(|_| vec![b'x'; length].into());
        let response = world
            .calls(&["full", "good"], world.settings())
            .send(post)
            .await
            .unwrap();
        assert_eq!(
            (
                read(response).await.1,
                world.sent().pop().unwrap().body.len()
            ),
            (host.into(), length)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_send_after_a_reused_connection_broke_is_an_attempt() {
    for attempts_max in 1..=5 {
        let world = World::new(|_, nth| if nth == 0 { status(200) } else { Action::Close });
        let retry = RetryPolicy {
            attempts_max,
            ..RetryPolicy::default()
        };
        let calls = world.calls(
            &["one"],
            HttpSettings {
                retry,
                ..world.settings()
            },
        );
        read(calls.send(get()).await.unwrap()).await;
        let error = calls.send(request(Method::PUT, "x")).await.unwrap_err();
        assert_eq!(
            (world.count("one") - 1, error.attempts.len()),
            (attempts_max, attempts_max),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_is_not_retried_by_the_next_service() {
    let world = World::new(bad);
    let calls = world.calls(&["bad", "good"], gateway(&world));
    let mut second = get();
    second
        .headers_mut()
        .insert("callboard-attempt", "2".parse().unwrap());
    assert_eq!(read(calls.send(second).await.unwrap()).await.0, 503);
    let mut nested = PropagatedContext::default();
    nested.retry = true;
    assert_eq!(
        read(Box::pin(nested.scope(calls.send(get()))).await.unwrap())
            .await
            .0,
        503
    );
    assert_eq!(
        world.sent()[1].header("callboard-attempt"),
        Some("2"),
        "the next service is told too"
    );
}

#[tokio::test(start_paused = true)]
async fn a_retry_on_the_same_endpoint_waits_first() {
    let world = World::new(|_, nth| if nth == 0 { status(503) } else { status(200) });
    let begun = Instant::now();
    let calls = world.calls(&["only"], gateway(&world));
    assert_eq!(read(calls.send(get()).await.unwrap()).await.0, 200);
    let waited = begun.elapsed().as_micros();
    assert!(
        (12_500..=26_000).contains(&waited),
        "25 ms with jitter of at most a half: {waited} us"
    );
}

#[tokio::test(start_paused = true)]
async fn a_server_can_set_the_pause_before_a_retry() {
    let later = |header: &'static str, value: &'static str| {
        move |_: &str, nth| match nth {
            0 => Action::Respond(503, vec![(header, value.to_owned())]),
            _ => status(200),
        }
    };
    let world = World::new(later("retry-after", "2"));
    let begun = Instant::now();
    let calls = world.calls(&["only"], gateway(&world));
    assert_eq!(read(calls.send(get()).await.unwrap()).await.0, 200);
    assert_eq!(begun.elapsed().as_secs(), 2);
    let world = World::new(later("retry-after", "2"));
    let settings = HttpSettings {
        call_timeout: Some(Duration::from_secs(1)),
        ..gateway(&world)
    };
    assert_eq!(
        read(world.calls(&["only"], settings).send(get()).await.unwrap())
            .await
            .0,
        503,
        "the pause exceeds the deadline"
    );
    let busy = |host: &str, _| match host {
        "one" => Action::Respond(503, vec![("retry-after", "2".to_owned())]),
        _ => status(200),
    };
    let world = World::new(busy);
    let begun = Instant::now();
    assert_eq!(
        read(
            world
                .calls(&["one", "two"], gateway(&world))
                .send(get())
                .await
                .unwrap()
        )
        .await
        .1,
        "two"
    );
    assert_eq!(
        begun.elapsed().as_millis(),
        0,
        "another endpoint is called without a pause"
    );
    let world = World::new(later("grpc-retry-pushback-ms", "-1"));
    assert_eq!(
        read(
            world
                .calls(&["one", "two"], gateway(&world))
                .send(get())
                .await
                .unwrap()
        )
        .await
        .0,
        503
    );
    assert_eq!(world.sent().len(), 1, "the server forbids a retry");
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_times_out_is_retried() {
    let world = World::new(|host, _| {
        if host == "blocked" {
            Action::Hang
        } else {
            status(200)
        }
    });
    let retry = RetryPolicy {
        per_try_timeout: Some(Duration::from_millis(100)),
        ..RetryPolicy::default()
    };
    let calls = world.calls(
        &["blocked", "good"],
        HttpSettings {
            retry,
            ..world.settings()
        },
    );
    let begun = Instant::now();
    assert_eq!(read(calls.send(get()).await.unwrap()).await.1, "good");
    assert_eq!(begun.elapsed().as_millis(), 100);
    let error = calls.send(request(Method::POST, "once")).await.unwrap_err();
    assert_eq!(
        (error.reason, error.attempts.len(), error.is_unsent()),
        (Reason::Timeout, 1, false)
    );
    assert_eq!(error.attempts[0].took.as_millis(), 100);
    let blocked = Arc::clone(
        calls
            .balancer()
            .snapshot()
            .find("blocked", "")
            .unwrap()
            .stats(),
    );
    assert_eq!(
        (
            blocked.unanswered(),
            blocked.failures(),
            blocked.failures_in_row()
        ),
        (2, 2, 2)
    );
}

#[tokio::test(start_paused = true)]
async fn the_call_timeout_covers_all_attempts_and_pauses() {
    let world = World::new(|_, _| Action::Hang);
    let retry = RetryPolicy {
        per_try_timeout: Some(Duration::from_millis(400)),
        ..RetryPolicy::default()
    };
    let settings = HttpSettings {
        retry,
        call_timeout: Some(Duration::from_secs(1)),
        ..world.settings()
    };
    let calls = world.calls(&["one", "two", "three"], settings);
    let begun = Instant::now();
    let error = calls.send(get()).await.unwrap_err();
    assert_eq!(
        (error.reason, begun.elapsed().as_millis()),
        (Reason::Deadline, 1000)
    );
    let timeouts: Vec<_> = world
        .sent()
        .iter()
        .map(|sent| sent.header("callboard-timeout-ms").unwrap().to_owned())
        .collect();
    assert_eq!(
        timeouts,
        ["1000", "600", "200"],
        "the response body may take all of the remaining time"
    );
    let begun: Vec<_> = error
        .attempts
        .iter()
        .map(|attempt| attempt.begun.as_millis())
        .collect();
    assert_eq!(begun, [0, 400, 800]);
    assert_eq!(error.deadline_left, Some(Duration::ZERO));
    assert!(error.to_string().contains("no time left"), "{error}");
    assert_eq!(calls.stats().counts().failed(Reason::Deadline), 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_inherits_its_deadline_and_sends_nothing_after_it() {
    let world = World::new(|_, _| status(200));
    let calls = world.calls(&["good"], world.settings());
    let deadline = Deadline::after(Duration::from_secs(3));
    Box::pin(deadline.scope(calls.send(get()))).await.unwrap();
    let mut own = get();
    own.extensions_mut()
        .insert(Deadline::after(Duration::from_secs(2)));
    Box::pin(deadline.scope(calls.send(own))).await.unwrap();
    let mut proxied = get();
    proxied
        .headers_mut()
        .insert("callboard-timeout-ms", "1500".parse().unwrap());
    calls.send(proxied).await.unwrap();
    let timeouts: Vec<_> = world
        .sent()
        .iter()
        .map(|sent| sent.header("callboard-timeout-ms").unwrap().to_owned())
        .collect();
    assert_eq!(timeouts, ["3000", "2000", "1500"]);
    tokio::time::advance(Duration::from_secs(3)).await;
    let error = Box::pin(deadline.scope(calls.send(get())))
        .await
        .unwrap_err();
    assert_eq!(
        (error.reason, error.is_unsent(), world.sent().len()),
        (Reason::Deadline, true, 3)
    );
}

/// Returns a service whose responses usually take 10 ms, so that a hedge is sent soon after.
async fn hedged(world: &World, hosts: &[&str], budget: Arc<RetryBudget>) -> Calls {
    let settings = HttpSettings {
        hedge: Some(HedgeSettings::default()),
        ..world.settings()
    };
    let calls = Calls::with(balancer(hosts), settings, budget);
    for _ in 0..100 {
        read(calls.send(get()).await.unwrap()).await;
    }
    calls
}

/// Each host responds after 10 ms; from its hundredth request on, the first host never responds.
fn becomes_slow(host: &str, nth: usize) -> Action {
    if host == "first" && nth >= 100 {
        Action::Hang
    } else {
        Action::After(Duration::from_millis(10))
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_is_hedged_on_a_second_endpoint() {
    let world = World::new(becomes_slow);
    let calls = hedged(&world, &["first", "second"], Arc::default()).await;
    let begun = Instant::now();
    assert_eq!(read(calls.send(get()).await.unwrap()).await.1, "second");
    let took = begun.elapsed().as_millis();
    assert!(
        (20..=24).contains(&took),
        "the 95th percentile, and the latency of the second endpoint: {took} ms"
    );
    let counts = calls.stats().counts();
    assert_eq!(
        (counts.hedges, counts.hedges_won, counts.retries),
        (1, 1, 0)
    );
    let snapshot = calls.balancer().snapshot();
    assert_eq!(
        snapshot.find("first", "").unwrap().stats().in_flight(),
        0,
        "the slower attempt was cancelled"
    );
    // With a paused clock, this returns when the task of the connection has nothing more to do.
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(
        calls.pool().connections(),
        1,
        "and its connection is closed"
    );
    assert_eq!(
        snapshot.find("first", "").unwrap().stats().unanswered(),
        0,
        "the call has its response"
    );
}

#[tokio::test(start_paused = true)]
async fn a_hedge_needs_budget_and_an_idempotent_request() {
    let world = World::new(becomes_slow);
    let calls = hedged(
        &world,
        &["first", "second"],
        Arc::new(RetryBudget::new(0.0, 0)),
    )
    .await;
    let call = |request| tokio::time::timeout(Duration::from_secs(1), calls.send(request));
    assert!(call(get()).await.is_err(), "no budget, no hedge");
    assert_eq!(calls.stats().counts().refused_by_budget, 1);
    assert!(call(request(Method::POST, "x")).await.is_err());
    assert_eq!(
        (calls.stats().counts().hedges, world.count("second")),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn calls_above_the_concurrency_limit_are_refused() {
    let world = World::new(|_, _| Action::Hang);
    let limit = LimitSettings::default().initial(2).min(1);
    let calls = world.calls(
        &["slow"],
        HttpSettings {
            limit: Some(limit),
            ..world.settings()
        },
    );
    let held: Vec<_> = (0..2)
        .map(|_| {
            tokio::spawn({
                let calls = calls.clone();
                async move { calls.send(get()).await }
            })
        })
        .collect();
    while world.sent().len() < 2 {
        tokio::task::yield_now().await;
    }
    let error = calls.send(get()).await.unwrap_err();
    assert_eq!(
        (error.reason, error.is_unsent(), error.is_retryable()),
        (Reason::Overloaded, true, true)
    );
    assert!(
        error.to_string().contains("limit of 2 concurrent calls"),
        "{error}"
    );
    for call in &held {
        call.abort();
    }
    for call in held {
        assert!(call.await.unwrap_err().is_cancelled());
    }
    assert_eq!(calls.limiter().unwrap().in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_at_its_limit_is_skipped_without_ejection() {
    for breaker in [
        BreakerSettings::default().requests_max(1),
        BreakerSettings::default().connections_max(1),
    ] {
        let world = World::new(|_, _| Action::Hang);
        let calls = world.calls(
            &["one", "two"],
            HttpSettings {
                breaker,
                ..world.settings()
            },
        );
        let held: Vec<_> = (0..2)
            .map(|_| {
                tokio::spawn({
                    let calls = calls.clone();
                    async move { calls.send(get()).await }
                })
            })
            .collect();
        while world.sent().len() < 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            (world.count("one"), world.count("two")),
            (1, 1),
            "{breaker:?}"
        );
        let error = calls.send(get()).await.unwrap_err();
        assert_eq!(
            (error.reason, error.attempts.len(), error.aside),
            (Reason::Overloaded, 2, 0),
            "{error}"
        );
        assert!(error.to_string().contains("limit of 1 "), "{error}");
        assert_eq!(
            calls.stats().counts().retries,
            0,
            "skipping an endpoint costs no retry budget"
        );
        for call in &held {
            call.abort();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_arrives_after_its_headers_is_sent_again() {
    let unavailable = Action::Respond(200, vec![("grpc-status", "14".into())]);
    for failure in [unavailable, status(503), Action::Close, Action::Hang] {
        let world = World::new(move |host, _| match host {
            "bad" => failure.clone(),
            _ => status(200),
        });
        let mut settings = gateway(&world);
        settings.retry.on_grpc = vec![14];
        settings.retry.per_try_timeout = Some(Duration::from_secs(1));
        let calls = HttpService::with(balancer(&["bad", "good"]), settings, Arc::default());

        let message = futures_util::stream::once(async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            Ok::<_, std::io::Error>(Frame::data(Bytes::from_static(b"message")))
        });
        let request = http::Request::put("/").body(StreamBody::new(Box::pin(message)));
        let response = calls.send(request.unwrap()).await.unwrap();

        assert_eq!(read(response).await, (200, "good".into()));
        assert_eq!(world.sent()[1].body, "message");
    }
}
