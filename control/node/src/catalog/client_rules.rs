//! The parts of config entries that Envoy or gRPC clients would reject.
//!
//! The API refuses an entry with one. Entries from earlier releases, snapshots and
//! `config_entries.bootstrap` may still have them, so xDS leaves these parts out.

use callboard_proto::ServiceName;
use callboard_proto::api::decode::Unknown;
use callboard_proto::api::discovery_chain::Chain;
use callboard_proto::config_entry::{
    ConfigEntry, EntryKind, HashPolicy, HeaderModifiers, HttpMatch, HttpPermission, Route,
    SourceIntention, Split, check_pattern,
};
use callboard_proto::enforce::{self, IncomingHttp};
use http::{HeaderName, Method};

use super::header_value;

/// Envoy's limit for the name and for the value of an added header, in bytes.
const HEADER_BYTES_MAX: usize = 16_384;
/// Envoy's limit for the headers that a route or a split adds.
const ADDED_HEADERS_MAX: usize = 1000;
/// Envoy's limit for the name of a query parameter, in bytes.
const PARAMETER_BYTES_MAX: usize = 1024;
/// Envoy's limit for a TLS server name, in bytes.
const SNI_BYTES_MAX: usize = 255;

type Checked = Result<(), String>;

/// Checks that clients accept an entry.
///
/// # Errors
/// Names the first field that they would reject.
pub fn check_entry(entry: &ConfigEntry) -> Checked {
    for service in entry.destinations() {
        ServiceName::parse(service).map_err(|error| format!("Service: {error}"))?;
    }

    // The functions that clear a part are applied to a copy, only to learn its faults.
    let first = |faults: Vec<String>| faults.into_iter().next().map_or(Ok(()), Err);
    match entry {
        ConfigEntry::Router(router) => each("Routes", &router.routes, |route| {
            condition(route)?;
            first(clear_destination(&mut route.clone()))
        }),
        ConfigEntry::Splitter(splitter) => each("Splits", &splitter.splits, |one| {
            first(clear_split(&mut one.clone()))
        }),
        ConfigEntry::Resolver(resolver) => resolver
            .load_balancer
            .iter()
            .try_for_each(|policy| each("HashPolicies", &policy.hash_policies, hash)),
        ConfigEntry::Defaults(defaults) => at("ExternalSNI", server_name(&defaults.external_sni)),
        ConfigEntry::Intentions(intentions) => each("Sources", &intentions.sources, check_source),
        ConfigEntry::Opaque(entry) if entry.kind == EntryKind::Mesh => {
            IncomingHttp::read(entry.fields.get("HTTP"), Unknown::Refuse).map(drop)
        }
        ConfigEntry::Opaque(_) => Ok(()),
    }
}

/// Checks that all proxies can enforce an intention.
///
/// # Errors
/// Names the first field that one of them would reject.
pub fn check_source(source: &SourceIntention) -> Checked {
    each("Permissions", &source.permissions, |permission| {
        permission.http.iter().try_for_each(check_permission)
    })
}

/// Checks that all proxies can evaluate the condition of a permission.
///
/// # Errors
/// Names the first field that one of them would reject.
pub fn check_permission(http: &HttpPermission) -> Checked {
    pattern("PathRegex", &http.path_regex)?;
    each("Header", &http.header, |header| {
        header_condition(&header.name, &header.regex)
    })?;
    enforce::check_permission(http)
}

/// Removes from a chain what clients would reject, and describes each removed part.
pub fn remove_unusable(chain: &mut Chain) -> Vec<String> {
    let mut removed = Vec::new();
    for (name, node) in &mut chain.nodes {
        // A route whose condition is unusable is removed as a whole. The other routes and the
        // splits lose only their unusable fields.
        let mut faults = Vec::new();
        node.routes.retain(|route| {
            condition(&route.definition)
                .map_err(|fault| faults.push(fault))
                .is_ok()
        });
        faults.extend(
            node.routes
                .iter_mut()
                .flat_map(|route| clear_destination(&mut route.definition)),
        );
        faults.extend(
            node.splits
                .iter_mut()
                .flat_map(|split| clear_split(&mut split.definition)),
        );

        if let Some(policy) = &mut node.load_balancer {
            policy
                .hash_policies
                .retain(|source| hash(source).map_err(|fault| faults.push(fault)).is_ok());
        }
        removed.extend(faults.into_iter().map(|fault| format!("{name}: {fault}")));
    }

    for (name, target) in &mut chain.targets {
        // Peers are verified by their SPIFFE ID, so calls work without a server name.
        removed.extend(clear(
            &format!("the SNI of {name}"),
            &mut target.sni,
            server_name,
        ));
    }
    removed
}

/// Checks that clients accept the condition of a route. An error names the first faulty field.
fn condition(route: &Route) -> Checked {
    let Some(http) = route
        .matches
        .as_ref()
        .and_then(|matches| matches.http.as_ref())
    else {
        return Ok(());
    };
    let HttpMatch {
        path_regex,
        header,
        query_param,
        methods,
        ..
    } = http;

    pattern("PathRegex", path_regex)?;
    each("Header", header, |header| {
        header_condition(&header.name, &header.regex)
    })?;
    each("QueryParam", query_param, |parameter| {
        at("Name", short(&parameter.name, PARAMETER_BYTES_MAX))?;
        pattern("Regex", &parameter.regex)
    })?;

    match methods
        .iter()
        .find(|method| method.parse::<Method>().is_err())
    {
        Some(method) => Err(format!("Methods: {method:?} is not an HTTP method")),
        None => Ok(()),
    }
}

fn clear_destination(route: &mut Route) -> Vec<String> {
    let Some(to) = &mut route.destination else {
        return Vec::new();
    };
    let mut faults = clear_headers(&mut to.request_headers, &mut to.response_headers);
    faults.extend(clear("PrefixRewrite", &mut to.prefix_rewrite, printable));
    faults
}

fn clear_split(split: &mut Split) -> Vec<String> {
    clear_headers(&mut split.request_headers, &mut split.response_headers)
}

fn clear_headers(
    request: &mut Option<HeaderModifiers>,
    response: &mut Option<HeaderModifiers>,
) -> Vec<String> {
    let mut faults = Vec::new();
    for (field, changes) in [("RequestHeaders", request), ("ResponseHeaders", response)] {
        let Some(HeaderModifiers { add, set, remove }) = changes else {
            continue;
        };
        let mut keep = |checked: Checked| {
            at(field, checked)
                .map_err(|fault| faults.push(fault))
                .is_ok()
        };
        let mut count = 0;
        for headers in [add, set] {
            headers.retain(|name, value| {
                count += 1;
                keep(added_header(name, value, count))
            });
        }
        remove.retain(|name| keep(changeable(name)));
    }
    faults
}

/// `count` includes this header.
fn added_header(name: &str, value: &str, count: usize) -> Checked {
    if count > ADDED_HEADERS_MAX {
        return Err(format!("at most {ADDED_HEADERS_MAX} headers can be added"));
    }
    changeable(name)?;
    if let Some(variable) = header_value::unknown_variable(value) {
        return Err(format!(
            "{name}: the variable {variable} is not supported; write %% for a percent sign"
        ));
    }
    at(
        name,
        short(&header_value::for_envoy(value), HEADER_BYTES_MAX),
    )
}

fn changeable(name: &str) -> Checked {
    if name.eq_ignore_ascii_case("host") {
        return Err("Envoy does not allow changes of the header Host".to_owned());
    }
    short(name, HEADER_BYTES_MAX)
}

fn hash(source: &HashPolicy) -> Checked {
    let check = if source.field == "header" {
        header_name
    } else {
        printable
    };
    at("FieldValue", check(&source.field_value))?;
    source
        .cookie_config
        .iter()
        .try_for_each(|cookie| at("CookieConfig.Path", printable(&cookie.path)))
}

fn header_condition(name: &str, regex: &str) -> Checked {
    at("Name", header_name(name))?;
    pattern("Regex", regex)
}

/// Also accepts pseudo-headers such as `:authority`.
fn header_name(name: &str) -> Checked {
    let parsed = name.strip_prefix(':').unwrap_or(name).parse::<HeaderName>();
    parsed
        .map(drop)
        .map_err(|_invalid_name| format!("{name:?} is not a header name"))
}

fn pattern(field: &str, text: &str) -> Checked {
    if text.is_empty() {
        Ok(())
    } else {
        at(field, check_pattern(text).map_err(|error| error.0))
    }
}

fn server_name(name: &str) -> Checked {
    printable(name).and_then(|()| short(name, SNI_BYTES_MAX))
}

fn printable(text: &str) -> Checked {
    if text.contains(char::is_control) {
        Err("control characters are not allowed".to_owned())
    } else {
        Ok(())
    }
}

fn short(text: &str, limit: usize) -> Checked {
    if text.len() > limit {
        Err(format!(
            "{} bytes are more than Envoy's limit of {limit}",
            text.len()
        ))
    } else {
        Ok(())
    }
}

/// Empties a field that fails its check, and returns the fault.
fn clear(field: &str, text: &mut String, check: fn(&str) -> Checked) -> Option<String> {
    let fault = at(field, check(text)).err()?;
    text.clear();
    Some(fault)
}

fn at(field: &str, checked: Checked) -> Checked {
    checked.map_err(|fault| format!("{field}: {fault}"))
}

fn each<T>(field: &str, items: &[T], check: impl Fn(&T) -> Checked) -> Checked {
    let check = |(number, item)| check(item).map_err(|fault| format!("{field}[{number}].{fault}"));
    items.iter().enumerate().try_for_each(check)
}
