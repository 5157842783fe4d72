//! Routes: the router and the splitters of a chain.

use callboard_common::grpc_rules::{GRPC_RETRIES, GRPC_RETRY_COUNT, can_be_grpc};
use callboard_node::catalog::header_value::for_envoy;
use callboard_proto::api::discovery_chain::{ResolverNode, RouteNode, SplitNode};
use callboard_proto::config_entry::{
    HashPolicy as HashSource, HeaderMatch, HeaderModifiers, HttpMatch, LoadBalancer, QueryMatch,
    RouteDestination,
};

use super::cluster::time;
use super::input::{ClientKind, Input};
use crate::message::{
    ClusterWeight, HashConnection, HashCookie, HashHeader, HashPolicy, HashQuery, HeaderMatcher,
    HeaderValue, HeaderValueOption, MaxStreamDuration, PreviousHosts, PreviousPriorities,
    QueryParameterMatcher, RetryPlugin, RetryPolicy, Route, RouteAction, RouteMatch, Span,
    StringMatcher, Typed as _, WeightedCluster,
};

/// The weight of one percent of the calls. The weights of a route add up to less than 2^31, and
/// two nested splitters get exact shares.
const PERCENT_WEIGHT: f64 = 1e7;

/// The routes in order. The last one matches every request.
pub(super) fn routes(input: &Input<'_>) -> Vec<Route> {
    let start = &input.chain.start_node;
    let rules = input
        .chain
        .nodes
        .get(start)
        .map(|node| node.routes.as_slice())
        .unwrap_or_default();
    if rules.is_empty() {
        let everything = RouteMatch {
            prefix: Some(String::new()),
            ..RouteMatch::default()
        };
        return vec![Route {
            matches: Some(everything),
            route: Some(action(input, start)),
            ..Route::default()
        }];
    }
    rules.iter().filter_map(|rule| route(input, rule)).collect()
}

/// The route for one rule of a router; none if no request of this client can match it.
fn route(input: &Input<'_>, rule: &RouteNode) -> Option<Route> {
    let http = rule
        .definition
        .matches
        .as_ref()
        .and_then(|matches| matches.http.as_ref());
    if input.client.is_grpc() && http.is_some_and(|http| !can_be_grpc(http)) {
        return None;
    }

    let mut route = Route {
        matches: Some(http.map_or_else(any_request, |http| matches(http, input.client))),
        route: Some(action(input, &rule.next_node)),
        ..Route::default()
    };

    // The settings of the rule replace those of the resolver that it leads to.
    if let (Some(to), Some(action)) = (&rule.definition.destination, &mut route.route) {
        apply_destination(input.client, to, action);
        if let Some(changes) = &to.request_headers {
            (
                route.request_headers_to_add,
                route.request_headers_to_remove,
            ) = header_changes(changes);
        }
        if let Some(changes) = &to.response_headers {
            (
                route.response_headers_to_add,
                route.response_headers_to_remove,
            ) = header_changes(changes);
        }
    }
    Some(route)
}

fn any_request() -> RouteMatch {
    RouteMatch {
        prefix: Some("/".to_owned()),
        ..RouteMatch::default()
    }
}

/// Translates the condition of a route for one kind of client.
fn matches(http: &HttpMatch, client: ClientKind) -> RouteMatch {
    // A route needs one condition on the path. The prefix `/` matches all.
    let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let path = given(&http.path_exact);
    let safe_regex = given(&http.path_regex).map(|regex| regex.as_str().into());
    let has_path = path.is_some() || safe_regex.is_some();
    let prefix = given(&http.path_prefix).or_else(|| (!has_path).then(|| "/".to_owned()));

    let mut headers: Vec<HeaderMatcher> = http.header.iter().map(header).collect();
    // gRPC clients cannot match the method, and send only POST, so only Envoy gets this condition.
    if !http.methods.is_empty() && client == ClientKind::Envoy {
        let methods = http
            .methods
            .iter()
            .map(|method| regex::escape(method))
            .collect::<Vec<_>>()
            .join("|");
        let methods = StringMatcher {
            safe_regex: Some(methods.as_str().into()),
            ..Default::default()
        };
        headers.push(HeaderMatcher {
            name: ":method".to_owned(),
            string_match: Some(methods),
            ..Default::default()
        });
    }

    RouteMatch {
        prefix,
        path,
        safe_regex,
        case_sensitive: http.case_insensitive.then_some(false),
        headers,
        query_parameters: http.query_param.iter().map(query_parameter).collect(),
    }
}

/// A condition on a header. As in Envoy, a missing header matches only the inverted `Present`.
fn header(given: &HeaderMatch) -> HeaderMatcher {
    let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let text = StringMatcher {
        exact: some(&given.exact),
        prefix: some(&given.prefix),
        suffix: some(&given.suffix),
        contains: some(&given.contains),
        safe_regex: some(&given.regex).map(|regex| regex.as_str().into()),
        // A regular expression has its own way to ignore case.
        ignore_case: given.ignore_case && given.regex.is_empty(),
    };
    HeaderMatcher {
        // gRPC compares names exactly, and those of its metadata are in lower case.
        name: given.name.to_ascii_lowercase(),
        invert_match: given.invert,
        present_match: given.present.then_some(true),
        string_match: (!given.present).then_some(text),
    }
}

fn query_parameter(given: &QueryMatch) -> QueryParameterMatcher {
    let text = match given.regex.as_str() {
        "" => StringMatcher {
            exact: Some(given.exact.clone()),
            ..StringMatcher::default()
        },
        regex => StringMatcher {
            safe_regex: Some(regex.into()),
            ..StringMatcher::default()
        },
    };
    QueryParameterMatcher {
        name: given.name.clone(),
        present_match: given.present.then_some(true),
        string_match: (!given.present).then_some(text),
    }
}

/// Builds the action of a route that leads to `node` of the discovery chain: one cluster for a
/// resolver, or weighted clusters for a splitter.
fn action(input: &Input<'_>, node: &str) -> RouteAction {
    let Some(node) = input.chain.nodes.get(node) else {
        return RouteAction::default();
    };
    if let Some(resolver) = &node.resolver {
        return RouteAction {
            cluster: Some(input.cluster_name(&resolver.target)),
            ..resolver_action(input, resolver, node.load_balancer.as_ref())
        };
    }

    // Otherwise it is a splitter, each of whose branches leads to a resolver.
    let ends = node.splits.iter().filter_map(|split| {
        let end = input.chain.nodes.get(&split.next_node)?;
        Some((split, end.resolver.as_ref()?, end.load_balancer.as_ref()))
    });
    let ends: Vec<(&SplitNode, &ResolverNode, Option<&LoadBalancer>)> = ends.collect();
    let clusters = ends
        .iter()
        .filter_map(|(split, resolver, _)| weighted(input, split, resolver))
        .collect();

    // A route has one hash policy and one set of request settings for all its clusters. They come
    // from the first branch that hashes, and from the first branch's resolver.
    let policy = ends
        .iter()
        .filter_map(|(.., policy)| *policy)
        .find(|policy| !policy.hash_policies.is_empty());
    let first = ends
        .first()
        .map(|(_, resolver, _)| resolver_action(input, resolver, policy))
        .unwrap_or_default();
    RouteAction {
        weighted_clusters: Some(WeightedCluster { clusters }),
        ..first
    }
}

/// One weighted share of the calls; none for a weight of 0.
fn weighted(
    input: &Input<'_>,
    split: &SplitNode,
    resolver: &ResolverNode,
) -> Option<ClusterWeight> {
    let weight = ((split.weight * PERCENT_WEIGHT).round() as u32).max(1);
    let mut part = ClusterWeight {
        name: input.cluster_name(&resolver.target),
        weight: Some(weight),
        ..ClusterWeight::default()
    };
    if let Some(changes) = &split.definition.request_headers {
        (part.request_headers_to_add, part.request_headers_to_remove) = header_changes(changes);
    }
    if let Some(changes) = &split.definition.response_headers {
        (
            part.response_headers_to_add,
            part.response_headers_to_remove,
        ) = header_changes(changes);
    }
    (split.weight > 0.0).then_some(part)
}

/// Applies a resolver's settings for requests.
fn resolver_action(
    input: &Input<'_>,
    resolver: &ResolverNode,
    policy: Option<&LoadBalancer>,
) -> RouteAction {
    let sources = policy
        .map(|policy| policy.hash_policies.as_slice())
        .unwrap_or_default();
    let sources = sources
        .iter()
        .filter(|source| input.client == ClientKind::Envoy || source.field == "header");
    let mut action = RouteAction {
        hash_policy: sources.map(hash_policy).collect(),
        ..RouteAction::default()
    };

    let timeout = time(resolver.request_timeout).map(Into::into);
    // Without a timeout, Envoy ends requests after 15 s, which would cut the streams of gRPC.
    let none =
        (input.client == ClientKind::Envoy && input.chain.protocol == "grpc").then(Span::default);
    limit(input.client, timeout.or(none), &mut action);

    // Envoy can then fail over before the registry knows that a target is down.
    if input.client == ClientKind::Envoy && input.ends().any(|end| end.resolver.failover.is_some())
    {
        action.retry_policy = Some(failover_retries());
    }
    action
}

/// Repeats a request that was not sent: at two instances of a priority, then at the next priority.
fn failover_retries() -> RetryPolicy {
    let plugin = |name: &str, config| RetryPlugin {
        name: name.to_owned(),
        typed_config: Some(config),
    };
    let priorities = PreviousPriorities {
        update_frequency: 2,
    }
    .to_any();
    RetryPolicy {
        retry_on: "connect-failure,refused-stream".to_owned(),
        num_retries: Some(7),
        retry_priority: Some(plugin(
            "envoy.retry_priorities.previous_priorities",
            priorities,
        )),
        retry_host_predicate: vec![plugin(
            "envoy.retry_host_predicates.previous_hosts",
            PreviousHosts {}.to_any(),
        )],
        host_selection_retry_max_attempts: 5,
        retriable_status_codes: Vec::new(),
    }
}

/// Limits the time of a whole request.
fn limit(client: ClientKind, timeout: Option<Span>, action: &mut RouteAction) {
    match client {
        ClientKind::Envoy => action.timeout = timeout,
        ClientKind::Grpc => {
            action.max_stream_duration = timeout.map(|time| MaxStreamDuration {
                max_stream_duration: Some(time),
            });
        }
        ClientKind::GrpcCore => {}
    }
}

/// Applies a route's settings for requests.
fn apply_destination(client: ClientKind, to: &RouteDestination, action: &mut RouteAction) {
    if let Some(timeout) = time(to.request_timeout) {
        limit(client, Some(timeout.into()), action);
    }
    action.retry_policy = retries(client, to).or(action.retry_policy.take());
    if client == ClientKind::Envoy {
        action.idle_timeout = time(to.idle_timeout).map(Into::into);
        action.prefix_rewrite.clone_from(&to.prefix_rewrite);
    }
}

/// Builds the retry policy of a route from those of its retry conditions that this kind of client
/// knows. Returns `None` if no condition remains.
fn retries(client: ClientKind, to: &RouteDestination) -> Option<RetryPolicy> {
    let given = to.retry_on.iter().map(String::as_str);
    let mut conditions: Vec<&str> = match client {
        ClientKind::Envoy => given.collect(),
        _ => given
            .filter(|condition| GRPC_RETRIES.contains(condition))
            .collect(),
    };

    let mut codes = Vec::new();
    if client == ClientKind::Envoy {
        if to.retry_on_connect_failure && !conditions.contains(&"connect-failure") {
            conditions.push("connect-failure");
        }
        if !to.retry_on_status_codes.is_empty() {
            conditions.push("retriable-status-codes");
            codes = to
                .retry_on_status_codes
                .iter()
                .map(|code| u32::from(*code))
                .collect();
        }
    } else if to.retry_on_connect_failure && !conditions.contains(&"unavailable") {
        // gRPC reports a failed connection with this status.
        conditions.push("unavailable");
    }

    let count = if client.is_grpc() {
        to.num_retries.min(GRPC_RETRY_COUNT)
    } else {
        to.num_retries
    };
    (!conditions.is_empty()).then(|| RetryPolicy {
        retry_on: conditions.join(","),
        num_retries: Some(count).filter(|retries| *retries > 0),
        retriable_status_codes: codes,
        ..RetryPolicy::default()
    })
}

/// Says from which part of a request the client takes its hash. A source without a field hashes
/// the connection.
fn hash_policy(source: &HashSource) -> HashPolicy {
    let name = source.field_value.clone();
    let mut policy = HashPolicy {
        terminal: source.terminal,
        ..HashPolicy::default()
    };
    match source.field.as_str() {
        "header" => {
            policy.header = Some(HashHeader {
                header_name: name.to_ascii_lowercase(),
            });
        }
        "cookie" => {
            let settings = source.cookie_config.clone().unwrap_or_default();
            // Envoy takes a lifetime of zero to mean a session cookie.
            let ttl = if settings.session {
                Some(Span::default())
            } else {
                time(settings.ttl).map(Into::into)
            };
            policy.cookie = Some(HashCookie {
                name,
                ttl,
                path: settings.path_or_root().to_owned(),
            });
        }
        "query_parameter" => policy.query_parameter = Some(HashQuery { name }),
        _ => {
            policy.connection_properties = Some(HashConnection {
                source_ip: source.source_ip,
            });
        }
    }
    policy
}

/// The headers to add or replace, and those to remove.
fn header_changes(changes: &HeaderModifiers) -> (Vec<HeaderValueOption>, Vec<String>) {
    let option = |(key, value): (&String, &String), append_action| HeaderValueOption {
        header: Some(HeaderValue {
            key: key.clone(),
            value: for_envoy(value).into_owned(),
        }),
        append_action,
    };
    let added = changes
        .add
        .iter()
        .map(|pair| option(pair, HeaderValueOption::APPEND));
    let set = changes
        .set
        .iter()
        .map(|pair| option(pair, HeaderValueOption::OVERWRITE));
    (added.chain(set).collect(), changes.remove.clone())
}
