//! Rules as operators write them: where a call goes, and what is refused.

use std::collections::BTreeMap;

use callboard_proto::config_entry::{Algorithm, ConfigEntry};
use http::Request;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn entries(list: impl IntoIterator<Item = Value>) -> Entries {
    list.into_iter()
        .map(|entry| serde_json::from_value::<ConfigEntry>(entry).unwrap())
        .collect()
}

fn rules(list: impl IntoIterator<Item = Value>) -> Rules {
    compile(&entries(list), "web", "").unwrap().unwrap()
}

fn refused(list: impl IntoIterator<Item = Value>) -> RuleError {
    compile(&entries(list), "web", "dc1").unwrap_err()
}

fn resolver(name: &str, fields: Value) -> Value {
    entry("service-resolver", name, fields)
}

fn entry(kind: &str, name: &str, fields: Value) -> Value {
    let mut entry = json!({"Kind": kind, "Name": name});
    entry
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    entry
}

fn subsets() -> Value {
    resolver(
        "web",
        json!({"Subsets": {"v1": {"Filter": "Service.Meta.v == 1"}, "v2": {"Filter": "Service.Meta.v == 2"}}}),
    )
}

/// The target of a call: `service` or `service/subset`.
fn place(rules: &Rules, target: usize) -> String {
    let target = &rules.targets()[target];
    match &target.subset {
        None => target.service.to_string(),
        Some(subset) => format!("{}/{}", target.service, subset.name()),
    }
}

fn goes(rules: &Rules, request: http::request::Builder) -> String {
    let request = request.body(()).unwrap();
    place(rules, rules.choose(&CallView::of(&request), None, 0).target)
}

fn shares(rules: &Rules) -> BTreeMap<String, usize> {
    let request = Request::get("/").body(()).unwrap();
    let mut shares = BTreeMap::new();
    for turn in 0..10_000 {
        *shares
            .entry(place(
                rules,
                rules.choose(&CallView::of(&request), None, turn).target,
            ))
            .or_default() += 1;
    }
    shares
}

#[test]
fn without_entries_there_are_no_rules() {
    assert!(compile(&Entries::default(), "web", "").unwrap().is_none());
    let other = entries([
        resolver("db", json!({})),
        entry("service-defaults", "web", json!({"Protocol": "http"})),
    ]);
    assert!(compile(&other, "web", "").unwrap().is_none());
    assert!(
        compile(&entries([resolver("WEB", json!({}))]), "web", "")
            .unwrap()
            .is_some(),
        "names ignore case"
    );
}

#[test]
fn the_first_matching_route_applies() {
    let rules = rules([
        subsets(),
        entry(
            "service-router",
            "web",
            json!({"Routes": [
                {"Match": {"HTTP": {"PathPrefix": "/admin"}}, "Destination": {"Service": "admin"}},
                {"Match": {"HTTP": {"Header": [{"Name": "x-test", "Present": true}]}}, "Destination": {"ServiceSubset": "v2"}},
                {"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"ServiceSubset": "v1"}},
            ]}),
        ),
    ]);
    assert_eq!(
        goes(&rules, Request::get("/admin/x").header("x-test", "1")),
        "admin"
    );
    assert_eq!(
        goes(&rules, Request::get("/a").header("x-test", "1")),
        "web/v2"
    );
    assert_eq!(goes(&rules, Request::get("/a")), "web/v1");
    assert_eq!(
        goes(&rules, Request::get("/")),
        "web",
        "without a matching route the call goes to the service itself"
    );
}

#[test]
fn a_route_changes_requests_and_sets_retries() {
    let rules = rules([entry(
        "service-router",
        "web",
        json!({"Routes": [{
        "Match": {"HTTP": {"PathPrefix": "/api/", "Methods": ["POST"]}},
        "Destination": {"PrefixRewrite": "/", "RequestTimeout": "3s", "NumRetries": 2, "RetryOn": ["gateway-error"],
            "RequestHeaders": {"Set": {"x-via": "rule"}}, "ResponseHeaders": {"Remove": ["server"]}}}]}),
    )]);
    let request = Request::post("/api/pay").body(()).unwrap();
    let chosen = rules.choose(&CallView::of(&request), None, 0);
    let retry = chosen.action.retry.as_ref().unwrap();
    assert_eq!(
        (
            retry.attempts_max,
            retry.any_method,
            chosen.action.timeout.unwrap().as_secs()
        ),
        (3, true, 3)
    );
    let mut headers = http::HeaderMap::new();
    chosen.change_request(&mut headers);
    assert_eq!(headers["x-via"], "rule");
    let mut uri = request.uri().clone();
    chosen.action.rewrite.as_ref().unwrap().apply(&mut uri);
    assert_eq!(uri, "/pay");
}

#[test]
fn splits_divide_calls_and_splits_of_splits_multiply() {
    let halves = rules([
        subsets(),
        entry(
            "service-splitter",
            "web",
            json!({"Splits": [
            {"Weight": 90, "ServiceSubset": "v1"}, {"Weight": 9.5, "ServiceSubset": "v2"}, {"Weight": 0.5, "Service": "new"},
            {"Weight": 0, "Service": "none"}]}),
        ),
        entry(
            "service-splitter",
            "new",
            json!({"Splits": [{"Weight": 80}, {"Weight": 20, "Service": "newer"}]}),
        ),
    ]);
    let shares = shares(&halves);
    let near = |name: &str, due: usize| {
        let got = shares.get(name).copied().unwrap_or_default();
        assert!(got.abs_diff(due) <= 3, "{name}: {got} for {due}");
    };
    near("web/v1", 9000);
    near("web/v2", 950);
    near("new", 40);
    near("newer", 10);
    assert_eq!(shares.get("none"), None);
}

#[test]
fn a_call_with_a_hash_stays_on_its_side_of_a_split() {
    let rules = rules([
        resolver(
            "web",
            json!({"Subsets": {"v1": {}, "v2": {}}, "LoadBalancer": {"Policy": "ring_hash",
            "HashPolicies": [{"Field": "header", "FieldValue": "x-user"}]}}),
        ),
        entry(
            "service-splitter",
            "web",
            json!({"Splits": [
            {"Weight": 50, "ServiceSubset": "v1"}, {"Weight": 50, "ServiceSubset": "v2"}]}),
        ),
    ]);
    let mut sides = std::collections::BTreeSet::new();
    for user in 0..50 {
        let request = Request::get("/")
            .header("x-user", user.to_string())
            .body(())
            .unwrap();
        let chosen = |turn| rules.choose(&CallView::of(&request), None, turn);
        let first = chosen(0);
        assert!(
            (1..20)
                .all(|turn| (chosen(turn).target, chosen(turn).hash) == (first.target, first.hash))
        );
        assert!(
            first.hash.is_some()
                && rules.targets()[first.target].algorithm == Some(Algorithm::RingHash)
        );
        sides.insert(first.target);
    }
    assert_eq!(sides.len(), 2);
}

#[test]
fn redirects_lead_on_and_defaults_name_a_subset() {
    let rules = rules([
        resolver("web", json!({"Redirect": {"Service": "web2"}})),
        resolver(
            "web2",
            json!({"DefaultSubset": "v2", "Subsets": {"v2": {}}, "ConnectTimeout": "2s", "RequestTimeout": "9s"}),
        ),
        entry(
            "service-defaults",
            "web2",
            json!({"MaxInboundConnections": 7}),
        ),
    ]);
    assert_eq!(goes(&rules, Request::get("/")), "web2/v2");
    let target = &rules.targets()[0];
    let times = (
        target.connect_timeout.unwrap().as_secs(),
        target.request_timeout.unwrap().as_secs(),
    );
    assert_eq!((times, target.connections_max), ((2, 9), Some(7)));
}

#[test]
fn failover_is_a_list_of_other_targets() {
    let rules = rules([
        resolver(
            "web",
            json!({"DefaultSubset": "v1", "Subsets": {"v1": {}, "v2": {}}, "Failover": {
            "v1": {"ServiceSubset": "v2"},
            "*": {"Targets": [{"Service": "spare"}, {"Service": "far", "Peer": "p9"}, {"ServiceSubset": "v1"}]}}}),
        ),
        entry(
            "service-router",
            "web",
            json!({"Routes": [
            {"Match": {"HTTP": {"PathPrefix": "/2"}}, "Destination": {"ServiceSubset": "v2"}}]}),
        ),
    ]);
    let places = |from: &str| -> Vec<String> {
        let target = rules
            .targets()
            .iter()
            .find(|target| target.subset.as_ref().is_some_and(|s| s.name() == from))
            .unwrap();
        target
            .failover
            .iter()
            .map(|to| place(&rules, *to))
            .collect()
    };
    assert_eq!(
        (places("v1"), places("v2")),
        (
            vec!["web/v2".to_owned()],
            vec!["spare".into(), "web/v1".into()]
        )
    );
    assert_eq!(rules.skipped(), ["failover of web to p9"]);
}

/// Entries of a kind that lead from `web` by way of `s1`, `s2` and so on to `s300`.
fn chain(kind: &str, fields: impl Fn(String) -> Value) -> Rules {
    let name = |n| {
        if n == 0 {
            "web".to_owned()
        } else {
            format!("s{n}")
        }
    };
    rules((0..300).map(|n| entry(kind, &name(n), fields(name(n + 1)))))
}

#[test]
fn chains_of_splits_redirects_and_failovers_are_followed_to_their_end() {
    let get = Request::get("/").body(()).unwrap();
    let halves = chain(
        "service-splitter",
        |next| json!({"Splits": [{"Weight": 50}, {"Weight": 50, "Service": next}]}),
    );
    let mut calls = [0_u32; 301];
    for turn in 0..1024 {
        calls[halves.choose(&CallView::of(&get), None, turn).target] += 1;
    }
    for (level, count) in calls[..8].iter().enumerate() {
        assert!(count.abs_diff(512 >> level) <= 2, "{calls:?}");
    }

    let redirects = chain(
        "service-resolver",
        |next| json!({"Redirect": {"Service": next}}),
    );
    let failovers = chain(
        "service-resolver",
        |next| json!({"Failover": {"*": {"Service": next}}}),
    );
    for rules in [halves, redirects, failovers] {
        assert_eq!(&*rules.targets().last().unwrap().service, "s300");
    }
}

#[test]
fn a_router_may_have_thousands_of_routes_and_destinations() {
    let route = |n| {
        json!({"Match": {"HTTP": {"PathExact": format!("/{n}")}},
        "Destination": {"Service": format!("s{n}")}})
    };
    let routes: Vec<_> = (0..2000).map(route).collect();
    let rules = rules([entry("service-router", "web", json!({"Routes": routes}))]);

    let get = Request::get("/1999").body(()).unwrap();
    let chosen = rules.choose(&CallView::of(&get), None, 0);
    assert_eq!(&*rules.targets()[chosen.target].service, "s1999");
}

#[test]
fn invalid_entries_are_refused_with_a_reason() {
    let refused_with = |list: Vec<Value>, part: &str| {
        let text = refused(list).to_string();
        assert!(text.contains(part), "{text}");
    };
    let redirect = |from: &str, to: &str| resolver(from, json!({"Redirect": {"Service": to}}));
    refused_with(
        vec![
            redirect("web", "a"),
            redirect("a", "b"),
            redirect("b", "web"),
        ],
        "redirects of web form a cycle",
    );
    let split = |from: &str, to: &str| {
        entry(
            "service-splitter",
            from,
            json!({"Splits": [{"Weight": 100, "Service": to}]}),
        )
    };
    refused_with(vec![split("web", "a"), split("a", "web")], "splits of");
    refused_with(
        vec![resolver("web", json!({"DefaultSubset": "v1"}))],
        "no subset \"v1\"",
    );
    refused_with(
        vec![resolver(
            "web",
            json!({"DefaultSubset": "a", "Subsets": {"a": {"Filter": "Checks.Status == x"}}}),
        )],
        "filter",
    );
    refused_with(
        vec![resolver(
            "web",
            json!({"Redirect": {"Service": "b", "Peer": "p2"}}),
        )],
        "p2",
    );
    let own = entries([resolver(
        "web",
        json!({"Redirect": {"Service": "b", "Datacenter": "dc1"}}),
    )]);
    assert!(
        compile(&own, "web", "dc1").is_ok(),
        "a redirect within the client's datacenter is followed"
    );
    refused_with(
        vec![resolver("web", json!({"LoadBalancer": {"Policy": "best"}}))],
        "\"best\"",
    );
}

proptest! {
    /// The first matching route applies, as if the routes were checked one after the other.
    #[test]
    fn routes_apply_in_order(prefixes in proptest::collection::vec("/[ab]{0,3}", 0..12), path in "/[ab]{0,4}") {
        let routes: Vec<Value> = prefixes.iter().enumerate().map(|(n, prefix)| {
            json!({"Match": {"HTTP": {"PathPrefix": prefix}}, "Destination": {"Service": format!("s{n}")}})
        }).collect();
        let rules = rules([entry("service-router", "web", json!({"Routes": routes}))]);
        let expected = prefixes.iter().position(|prefix| path.starts_with(prefix)).map_or("web".into(), |n| format!("s{n}"));
        prop_assert_eq!(goes(&rules, Request::get(&*path)), expected);
    }

    /// Compiling any redirects and splits ends, with complete rules or an error.
    #[test]
    fn compiling_ends(edges in proptest::collection::vec((0u8..6, 0u8..6, any::<bool>(), 0u32..100), 0..12)) {
        let name = |n: u8| if n == 0 { "web".to_owned() } else { format!("s{n}") };
        let list = edges.iter().map(|(from, to, redirect, weight)| if *redirect {
            resolver(&name(*from), json!({"Redirect": {"Service": name(*to)}}))
        } else {
            entry("service-splitter", &name(*from), json!({"Splits": [
                {"Weight": weight, "Service": name(*to)}, {"Weight": 100 - weight}]}))
        });
        if let Ok(Some(rules)) = compile(&entries(list), "web", "") {
            let total = shares(&rules).values().sum::<usize>();
            prop_assert_eq!(total, 10_000);
        }
    }
}

#[test]
fn ring_hash_follows_envoy() {
    let rules = rules([resolver(
        "web",
        json!({"LoadBalancer": {"Policy": "ring_hash", "RingHashConfig": {"MinimumRingSize": 4096},
        "HashPolicies": [{"Field": "header", "FieldValue": "x-user"}, {"SourceIP": true}]}}),
    )]);
    let mut request = Request::get("/").header("x-user", "7").body(()).unwrap();
    request
        .extensions_mut()
        .insert(crate::route::SourceAddress("10.0.0.1".parse().unwrap()));
    let chosen = rules.choose(&CallView::of(&request), None, 0);
    let ring = rules.targets()[chosen.target].ring_size;
    assert_eq!((ring.points_min, ring.points_max), (4096, 8 << 20));
    let user = crate::balance::hash::xx64(b"7");
    let address = crate::balance::hash::xx64(b"10.0.0.1");
    assert_eq!(chosen.hash, Some(user.rotate_left(1) ^ address));
}

/// The rules of a release at a share.
fn release_at(percent: u8) -> Rules {
    let subsets = json!({
        "release-old": {"Filter": "Service.Meta.v == 1"},
        "release-new": {"Filter": "Service.Meta.v == 2"},
    });
    let splits = json!([
        {"ServiceSubset": "release-old", "Weight": 100 - percent},
        {"ServiceSubset": "release-new", "Weight": percent},
    ]);
    let resolver = resolver(
        "web",
        json!({"Subsets": subsets, "DefaultSubset": "release-new"}),
    );
    let splitter =
        (percent < 100).then(|| entry("service-splitter", "web", json!({"Splits": splits})));
    rules([resolver].into_iter().chain(splitter))
}

/// A browser with one cookie.
#[derive(Default)]
struct Browser(String);

impl Browser {
    fn get<'a>(&mut self, rules: &'a Rules, path: &str, turn: u64) -> Chosen<'a> {
        let request = Request::get(path)
            .header("accept", if path == "/" { "text/html" } else { "*/*" })
            .header("referer", "http://shop.test/")
            .header("cookie", format!("name=Zoë; {}", self.0).as_bytes())
            .body(())
            .unwrap();
        let chosen =
            rules.choose_among(&CallView::of(&request), None, Some(Visitor), turn, |_| true);

        if let Some(cookie) = chosen.cookie.as_ref().and_then(NewCookie::header) {
            self.0 = cookie
                .to_str()
                .unwrap()
                .split(';')
                .next()
                .unwrap()
                .to_owned();
        }
        chosen
    }

    fn reaches_new(&mut self, rules: &Rules, path: &str, turn: u64) -> bool {
        place(rules, self.get(rules, path, turn).target) == "web/release-new"
    }
}

#[test]
fn a_visitor_changes_its_version_once_and_only_with_a_page() {
    let steps = [release_at(10), release_at(50)];
    let mut at_new = [0_u32; 2];
    for visitor in 0..1000 {
        let mut browser = Browser::default();
        let first = browser.reaches_new(&steps[0], "/", visitor);
        for path in ["/main-3f9a.js", "/api/cart"] {
            assert_eq!(browser.reaches_new(&steps[1], path, 0), first);
        }

        let second = browser.reaches_new(&steps[1], "/", 0);
        assert_eq!(browser.reaches_new(&steps[1], "/main-3f9a.js", 0), second);
        assert!(second >= first);
        at_new[0] += u32::from(first);
        at_new[1] += u32::from(second);
    }
    assert!(
        at_new[0].abs_diff(100) < 30 && at_new[1].abs_diff(500) < 50,
        "{at_new:?}"
    );
}

#[test]
fn only_the_subsets_of_a_release_give_visitors_a_cookie() {
    for (name, is_of_release) in [
        ("release-new", true),
        ("blue-release-new", true),
        ("prerelease-new", false),
    ] {
        let subsets = json!({"Subsets": {"stable": {}, name: {}}});
        let splits = json!({"Splits": [
            {"ServiceSubset": "stable", "Weight": 50},
            {"ServiceSubset": name, "Weight": 50},
        ]});
        let rules = rules([
            resolver("web", subsets),
            entry("service-splitter", "web", splits),
        ]);

        let has_cookie = Browser::default().get(&rules, "/", 0).cookie.is_some();
        assert_eq!(has_cookie, is_of_release, "{name}");
    }
}

#[test]
fn an_asset_without_a_cookie_is_of_the_old_version_if_the_service_has_pages() {
    let half = release_at(50);
    let is_split = || (0..50).any(|turn| Browser::default().reaches_new(&half, "/main.js", turn));
    assert!(is_split());
    Browser::default().get(&half, "/", 0);
    assert!(!is_split());

    let all = release_at(100);
    assert_eq!(Browser::default().get(&all, "/", 0).cookie, None);
    assert!(Browser::default().get(&all, "/main.js", 0).is_old_asset);
}
