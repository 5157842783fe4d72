//! Applies the registry's rules and the application's settings to one call: where it goes, and
//! within which limits.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use callboard_proto::api::traffic::CallRoute;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use tokio::time::Instant;

use super::deadline::PropagatedContext;
use super::destination::Destination;
use super::resolved_rules::ResolvedRules;
use super::settings::{BreakerSettings, HttpSettings};
use super::span::CallSpan;
use super::telemetry;
use super::time_limits::TimeLimits;
use crate::balance::{Balancer, PickRequest, hash};
use crate::endpoint::Failure;
use crate::error::Reason;
use crate::load;
use crate::retry::{ATTEMPT, RetryPolicy, is_retry};
use crate::route::{CallView, Chosen, SourceAddress};

/// The hash of a call for consistent hashing, in the extensions of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKey(pub u64);

impl HashKey {
    /// Returns the hash of a key, such as a user's name:
    /// `request.extensions_mut().insert(HashKey::of("user:7"))`.
    #[must_use]
    pub fn of(key: impl AsRef<[u8]>) -> Self {
        Self(hash::key(key.as_ref()))
    }
}

/// What rules can see of a call.
pub(crate) enum Subject<'a> {
    /// An HTTP request, which they may change.
    Request(&'a mut Parts),
    /// A connection or a request of another protocol, with the address of the client for which it
    /// is made.
    Opaque(Option<IpAddr>),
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

/// The decisions that hold for all attempts of a call.
pub(crate) struct CallPlan<'a> {
    pub(super) destination: &'a Destination,
    /// Where the first attempt goes.
    pub(crate) target: CallTarget<'a>,
    settings: &'a HttpSettings,
    pub(super) route: CallRoute,
    pub(super) ask: PickRequest<'a>,
    pub(crate) retry: &'a RetryPolicy,
    /// Whether the request may reach applications twice.
    pub(crate) repeatable: bool,
    pub(crate) limits: TimeLimits,
    pub(super) begun: Instant,
    pub(super) span: CallSpan,
    chosen: Option<(&'a ResolvedRules, Chosen<'a>)>,
}

impl<'a> CallPlan<'a> {
    /// Plans a call by the rules that [`Destination::begin`] returned.
    pub(crate) fn new(
        destination: &'a Destination,
        rules: Option<&'a ResolvedRules>,
        settings: &'a HttpSettings,
        limits: TimeLimits,
        mut subject: Subject<'_>,
        ask: PickRequest<'a>,
    ) -> Self {
        let head = match &subject {
            Subject::Request(head) => Some(&**head),
            Subject::Opaque(_) => None,
        };
        let key = head
            .filter(|_| ask.hashed().is_none())
            .and_then(|head| head.extensions.get::<HashKey>());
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
            route: head
                .map(|head| CallRoute::new(head.method.as_str(), head.uri.path()))
                .unwrap_or_default(),
            ask: key.map_or(ask, |key| ask.with_hash(key.0)),
            retry: &settings.retry,
            repeatable: false,
            limits,
            begun: Instant::now(),
            span: CallSpan::new(&destination.balancer, head),
            chosen: None,
        };
        if let Some(rules) = rules {
            plan.follow(rules, &mut subject);
        }
        if let Subject::Request(head) = subject {
            if PropagatedContext::current().retry {
                // A call on behalf of a retry is part of that retry.
                head.headers
                    .entry(ATTEMPT)
                    .or_insert(HeaderValue::from_static("2"));
            }
            plan.repeatable = !is_retry(&head.headers) && plan.retry.repeats(&head.method);
        }
        plan
    }

    fn follow(&mut self, resolved: &'a ResolvedRules, subject: &mut Subject<'_>) {
        let choose =
            |view: CallView<'_>| resolved.choose(&view, self.ask.hashed(), resolved.next_turn());
        let chosen = match subject {
            Subject::Request(head) => {
                let source = head
                    .extensions
                    .get::<SourceAddress>()
                    .map(|source| source.0);
                let chosen = choose(CallView {
                    method: &head.method,
                    uri: &head.uri,
                    headers: &head.headers,
                    source,
                });
                chosen.change_request(&mut head.headers);
                if let Some(rewrite) = &chosen.action.rewrite {
                    rewrite.apply(&mut head.uri);
                }
                chosen
            }
            // Only a route for all methods and paths matches this.
            Subject::Opaque(source) => choose(CallView {
                method: &Method::CONNECT,
                uri: &Uri::from_static("/*"),
                headers: &HeaderMap::new(),
                source: *source,
            }),
        };
        self.target = self.target_at(resolved, resolved.healthy_target(&chosen));
        self.ask = chosen
            .hash
            .map_or(self.ask, |hash| self.ask.with_hash(hash));
        self.retry = chosen.action.retry.as_ref().unwrap_or(self.retry);
        if let Some(timeout) = chosen
            .action
            .timeout
            .or(resolved.rules.targets()[self.target.position].request_timeout)
        {
            self.limits = self.limits.with_timeout(timeout);
        }
        self.chosen = Some((resolved, chosen));
    }

    fn target_at(&self, resolved: &'a ResolvedRules, position: usize) -> CallTarget<'a> {
        let target = &resolved.rules.targets()[position];
        let mut breaker = self.settings.breaker;
        breaker.connections_max = breaker
            .connections_max
            .min(target.connections_max.unwrap_or(u32::MAX));
        CallTarget {
            position,
            balancer: resolved.balancer(position),
            other_service: Some(&target.service)
                .filter(|name| !name.eq_ignore_ascii_case(resolved.rules.service())),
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

    /// Returns whether the request is repeated after a response, even if it was delivered.
    pub(crate) fn follows_response(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        self.repeatable
            && (self.retry.follows_answer(status.as_u16(), headers)
                || self.retry.on_broken && load::is_broken(headers))
    }

    /// Records that the call has its response or connection, and changes an HTTP response as the
    /// rules say.
    pub(crate) fn answered(&self, response: Option<(StatusCode, &mut HeaderMap)>) {
        let status = response.as_ref().map(|(status, _)| *status);
        self.destination.stats.answered(self.begun, status);
        telemetry::call_ended(&self.destination.balancer, self.begun);
        self.span.answered(status);
        let changes = self
            .chosen
            .as_ref()
            .map(|(_, chosen)| chosen)
            .filter(|chosen| chosen.changes_response());
        if let (Some(chosen), Some((_, headers))) = (changes, response) {
            chosen.change_response(headers);
        }
    }

    /// Records that the call ended without a response.
    #[cold]
    pub(crate) fn failed(&self, reason: Reason) {
        self.destination.stats.failed(reason);
        if matches!(reason, Reason::NoEndpoint | Reason::Overloaded) {
            let failure = if reason == Reason::NoEndpoint {
                Failure::NoEndpoint
            } else {
                Failure::Overloaded
            };
            self.destination
                .balancer
                .snapshot()
                .ejections()
                .failures
                .add(failure, &self.route);
        }
        telemetry::call_ended(&self.destination.balancer, self.begun);
        self.span.failed(reason);
    }
}
