//! Applies the registry's rules and the application's settings to one call: where it goes, and
//! within which limits.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use tokio::time::Instant;

use super::addresses::TriedAddresses;
use super::classify::{route_hash, route_of};
use super::deadline::PropagatedContext;
use super::destination::Destination;
use super::resolved_rules::ResolvedRules;
use super::response_end::record_response;
use super::settings::{BreakerSettings, HttpSettings};
use super::span::CallSpan;
use super::telemetry;
use super::time_limits::TimeLimits;
use super::trace_context::{inherited_trace_id, trace_id};
use crate::balance::{Balancer, Key, PickGuard, PickRequest};
use crate::endpoint::{CallRecord, ClientId, EjectionState, EndedCall, Expected, Failure};
use crate::error::{Attempt, Cause, Reason};
use crate::load;
use crate::net::is_refusal;
use crate::retry::{ATTEMPT, RetryPolicy, is_retry};
use crate::route::{CallView, Chosen, SourceAddress, Spelling};

/// The hash of a call for consistent hashing, in the extensions of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKey(pub u64);

impl HashKey {
    /// Returns the hash of a key, such as a user's name:
    /// `request.extensions_mut().insert(HashKey::of("user:7"))`.
    #[must_use]
    pub fn of<const IS_INTEGER: bool>(key: impl Key<IS_INTEGER>) -> Self {
        Self(key.key_hash())
    }
}

/// What rules can see of a call.
pub(crate) enum Subject<'a> {
    /// An HTTP request, which the rules may change.
    Request(&'a mut Parts),
    /// A connection or a request of another protocol, with the address of the client for which it
    /// is made.
    Opaque(Option<IpAddr>),
}

impl Subject<'_> {
    /// Returns the head of the request, if the call is one over HTTP.
    fn head(&self) -> Option<&Parts> {
        match self {
            Self::Request(head) => Some(head),
            Self::Opaque(_) => None,
        }
    }

    /// Returns the address of the client for which the call is made, if it is known.
    fn source(&self) -> Option<IpAddr> {
        match self {
            Self::Request(head) => Some(head.extensions.get::<SourceAddress>()?.0),
            Self::Opaque(source) => *source,
        }
    }
}

/// The endpoints among which an attempt picks, with their limits.
#[derive(Clone, Copy)]
pub(crate) struct CallTarget<'a> {
    /// Its position among the targets of the rules.
    pub(super) position: usize,
    pub(crate) balancer: &'a Balancer,
    /// The service that gets the call, if it is not the called one.
    pub(super) other_service: Option<&'a Arc<str>>,
    pub(super) breaker: BreakerSettings,
    pub(crate) connect_timeout: Duration,
}

/// Returns the time for opening a connection where another library resolves the endpoint's name. The
/// system needs 5 s for each silent name server, of which this allows two.
#[cfg(any(feature = "reqwest", feature = "tower"))]
pub(crate) fn with_time_to_resolve(
    connect_timeout: Duration,
    endpoint: &crate::endpoint::Endpoint,
) -> Duration {
    if endpoint.has_host_name() {
        connect_timeout.saturating_add(Duration::from_secs(10))
    } else {
        connect_timeout
    }
}

/// The decisions that hold for all attempts of a call.
pub(crate) struct CallPlan<'a> {
    pub(super) destination: &'a Destination,
    /// Where the first attempt goes.
    pub(crate) target: CallTarget<'a>,
    pub(super) settings: &'a HttpSettings,
    /// What the traffic summaries learn about each attempt.
    pub(super) record: CallRecord,
    pub(super) pick_request: PickRequest<'a>,
    /// How long the call is expected to be; none for a connection.
    pub(super) expected: Option<Expected>,
    pub(crate) retry: &'a RetryPolicy,
    /// Whether the request may reach applications twice.
    pub(crate) repeatable: bool,
    pub(crate) limits: TimeLimits,
    pub(super) begun: Instant,
    pub(super) span: CallSpan,
    pub(super) addresses: TriedAddresses,
    /// In a box, because few calls have one.
    pub(super) spelling: Option<Box<Spelling>>,
    /// The rules of the service and what they chose for this call; none without rules.
    chosen: Option<(&'a ResolvedRules, Chosen<'a>)>,
}

impl<'a> CallPlan<'a> {
    /// Decides what holds for all attempts of one call: its target, hash key, retry policy and time
    /// limits.
    ///
    /// `rules` are the service's routing rules from the registry, if it has any. They override the
    /// application's `settings`, and may rewrite the path and headers of the request in `subject`.
    pub(crate) fn new(
        destination: &'a Destination,
        rules: Option<&'a ResolvedRules>,
        settings: &'a HttpSettings,
        limits: TimeLimits,
        mut subject: Subject<'_>,
        mut pick_request: PickRequest<'a>,
    ) -> Self {
        // A hash that the caller passed takes precedence over one in the request's extensions.
        let head = subject.head();
        if pick_request.hashed().is_none()
            && let Some(key) = head.and_then(|head| head.extensions.get::<HashKey>())
        {
            pick_request = pick_request.with_hash(key.0);
        }

        // Without rules, the call goes to the service itself, with the application's settings.
        let mut plan = Self {
            destination,
            target: CallTarget {
                position: 0,
                balancer: &destination.balancer,
                other_service: None,
                breaker: settings.breaker,
                connect_timeout: settings.pool.connect_timeout,
            },
            settings,
            record: CallRecord {
                client: subject.source().map(ClientId::of),
                ..CallRecord::default()
            },
            pick_request,
            expected: None,
            retry: &settings.retry,
            repeatable: false,
            limits,
            begun: Instant::now(),
            span: CallSpan::new(&destination.balancer, head),
            addresses: TriedAddresses::default(),
            spelling: head.and_then(|head| head.extensions.get().cloned().map(Box::new)),
            chosen: None,
        };
        if let Some(rules) = rules {
            plan.apply_rules(rules, &mut subject);
        }

        // This comes after the rules, because a route may bring a retry policy of its own.
        if let Subject::Request(head) = subject {
            plan.note_route(head);
            plan.record.is_marked = destination.marks_requests();

            // If the request that this process is serving is itself a retry, mark this call as one
            // too.
            if PropagatedContext::current().retry {
                let second_attempt = HeaderValue::from_static("2");
                head.headers.entry(ATTEMPT).or_insert(second_attempt);
            }
            // A request that is marked as a retry must not be delivered twice, so that retries do
            // not multiply from hop to hop.
            plan.repeatable = !is_retry(&head.headers) && plan.retry.repeats(&head.method);
        }
        plan
    }

    /// Notes the route of a request, for its expected length and for the traffic summaries. It is
    /// that of the rewritten path, as the server sees it.
    fn note_route(&mut self, head: &Parts) {
        let snapshot = self.target.balancer.snapshot();
        let service = snapshot.ejections();
        let route = route_of(&head.method, &head.uri, &head.headers);
        self.expect_length_of(route_hash(&route, head), service);

        // A success without a route is not logged, which spares work that no client would read.
        if service.is_summarized.load(Relaxed) {
            let trace_id = trace_id(&head.headers).or_else(inherited_trace_id);
            self.record.route = route;
            self.record.trace_id = trace_id.unwrap_or_default();
        }
    }

    /// Expects the call to be as long as the others whose route has this hash.
    #[inline]
    fn expect_length_of(&mut self, route_hash: u64, service: &EjectionState) {
        let expected = service
            .route_lengths
            .expect(route_hash, || service.clock().exact());

        self.expected = Some(expected);
        self.addresses.expected = self.expected;
        self.pick_request = self.pick_request.expecting(self.expected);
    }

    /// Treats all requests that show no head as those of one route.
    #[cfg(feature = "tower")]
    pub(crate) fn for_request(mut self) -> Self {
        if self.expected.is_none() {
            let snapshot = self.target.balancer.snapshot();
            self.expect_length_of(0, snapshot.ejections());
        }
        self
    }

    /// Lets the rules choose the target and change the request. What they say about hashing,
    /// retries and timeouts replaces the application's settings.
    fn apply_rules(&mut self, resolved: &'a ResolvedRules, subject: &mut Subject<'_>) {
        let chosen = choose(resolved, subject, self.pick_request.hashed());

        if let Subject::Request(head) = subject {
            self.spelling.take_if(|spelling| {
                let without_host = spelling.without_host();
                let mut readings = without_host.iter().chain([&spelling.original]);
                readings.any(|uri| {
                    let as_spelled = CallView {
                        method: &head.method,
                        uri,
                        headers: &head.headers,
                        source: None,
                    };
                    resolved.rules.route_of(&as_spelled) != chosen.route
                })
            });

            chosen.change_request(&mut head.headers);
            if let Some(rewrite) = &chosen.action.rewrite {
                rewrite.apply(&mut head.uri);
                if let Some(spelling) = &mut self.spelling {
                    rewrite.apply(&mut spelling.normal);
                    rewrite.apply(&mut spelling.original);
                }
            }
        }

        let position = resolved.healthy_target(&chosen);
        self.target = self.target_at(resolved, position);

        if let Some(hash) = chosen.hash {
            self.pick_request = self.pick_request.with_hash(hash);
        }
        if let Some(retry) = &chosen.action.retry {
            self.retry = retry;
        }
        let resolver_timeout = resolved.rules.targets()[position].request_timeout;
        if let Some(timeout) = chosen.action.timeout.or(resolver_timeout) {
            self.limits = self.limits.with_timeout(timeout);
        }

        self.record.is_old_asset = chosen.is_old_asset;
        self.chosen = Some((resolved, chosen));
    }

    /// Returns the target at a position of the rules, with the limits that apply to it.
    fn target_at(&self, resolved: &'a ResolvedRules, position: usize) -> CallTarget<'a> {
        let target = &resolved.rules.targets()[position];
        let is_other_service = !target
            .service
            .eq_ignore_ascii_case(resolved.rules.service());

        // Rules can tighten the application's limit of connections, but not lift it.
        let mut breaker = self.settings.breaker;
        if let Some(connections_max) = target.connections_max {
            breaker.connections_max = breaker.connections_max.min(connections_max);
        }

        CallTarget {
            position,
            balancer: resolved.balancer(position),
            other_service: is_other_service.then_some(&target.service),
            breaker,
            connect_timeout: target
                .connect_timeout
                .unwrap_or(self.settings.pool.connect_timeout),
        }
    }

    /// Returns the first usable target that may take this call and was not tried.
    pub(super) fn next_target(&self, is_tried: impl Fn(usize) -> bool) -> Option<CallTarget<'a>> {
        let (resolved, chosen) = self.chosen.as_ref()?;
        resolved
            .alternatives(chosen)
            .find(|target| !is_tried(*target))
            .map(|target| self.target_at(resolved, target))
    }

    /// Returns whether the intentions of its service decide about the requests to an endpoint.
    pub(super) fn is_in_mesh(&self, picked: &PickGuard) -> bool {
        picked.endpoint().mesh_service.is_some() || self.settings.pool.dialer.is_mesh()
    }

    /// Returns whether the call waits while the last instance restarts.
    pub(super) fn waits_for_restart(&self) -> bool {
        self.settings.wait_for_restart
    }

    /// Returns whether a request that a server did not deliver goes to another endpoint.
    pub(super) fn retries_undelivered(&self) -> bool {
        self.retry.on_connect && self.retry.attempts() > 1
    }

    /// Returns whether the request is repeated after a response, even if it was delivered.
    pub(crate) fn follows_response(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        if !self.repeatable {
            return false;
        }

        // An inbound sidecar marks its response if the connection to its application broke.
        self.retry.follows_answer(status.as_u16(), headers)
            || (self.retry.on_broken && load::is_broken(headers))
    }

    /// Describes an attempt that has just failed, for the error of the call.
    #[cold]
    pub(super) fn failed_attempt(
        &self,
        picked: &PickGuard,
        begun: Instant,
        reason: Reason,
        cause: Cause,
    ) -> Attempt {
        if reason == Reason::Connect && is_refusal(&*cause) {
            picked.member().record_refusal();
        }

        Attempt {
            begun: begun - self.begun,
            took: begun.elapsed(),
            ..Attempt::new(picked.endpoint(), reason, cause)
        }
    }

    /// Records that the call has its connection, or a response that is not one of HTTP.
    pub(crate) fn succeeded(&self) {
        self.destination.stats.answered();
        telemetry::call_ended(&self.destination.balancer, self.begun);
    }

    /// Records that the call has its HTTP response, and changes that as the rules say.
    pub(crate) fn answered(
        &self,
        status: StatusCode,
        headers: &mut HeaderMap,
        picked: &mut PickGuard,
    ) {
        self.succeeded();
        let stats = Some(&self.destination.stats);
        record_response(&self.span, stats, (status, &*headers), picked);

        if let Some((_, chosen)) = &self.chosen
            && chosen.changes_response()
        {
            chosen.change_response(headers);
        }
    }

    /// Records that the call ended without a response.
    #[cold]
    pub(crate) fn failed(&self, reason: Reason) {
        self.destination.stats.failed(reason);

        // The guard of a picked endpoint logs its failures. No guard sees these two.
        let failure = match reason {
            Reason::NoEndpoint => {
                let hidden_by = self.target.balancer.hidden_by();
                Some(hidden_by.map_or(Failure::NoEndpoint, Failure::Hidden))
            }
            Reason::Overloaded => Some(Failure::Overloaded),
            _ => None,
        };
        if let Some(failure) = failure {
            let snapshot = self.destination.balancer.snapshot();
            let took_us = u32::try_from(self.begun.elapsed().as_micros()).unwrap_or(u32::MAX);
            snapshot.ejections().calls.add(EndedCall {
                record: CallRecord {
                    took_us,
                    ..self.record
                },
                endpoint: None,
                failure: Some(failure),
                is_failed: true,
                ended_ms: snapshot.ejections().clock().exact(),
            });
        }

        telemetry::call_ended(&self.destination.balancer, self.begun);
        self.span.failed(reason);
    }
}

/// Finds the route and the target of a call.
fn choose<'a>(rules: &'a ResolvedRules, subject: &Subject<'_>, hash: Option<u64>) -> Chosen<'a> {
    let call = match subject {
        Subject::Request(head) => CallView {
            method: &head.method,
            uri: &head.uri,
            headers: &head.headers,
            source: subject.source(),
        },
        // Only a route for all methods and paths matches this.
        Subject::Opaque(source) => CallView {
            method: &Method::CONNECT,
            uri: &Uri::from_static("/*"),
            headers: &HeaderMap::new(),
            source: *source,
        },
    };
    let visitor = subject
        .head()
        .and_then(|head| head.extensions.get().copied());
    rules.choose_for(&call, hash, visitor, rules.next_turn())
}
