//! Refuses requests for a namespace or a partition. There is only the default one, and a request
//! for another one must not read or delete the objects of this one.

use callboard_proto::api::query::Params;
use http::HeaderMap;

use crate::response::reply::Failure;

/// The selector in a header, in a query string, and what it selects.
const SELECTORS: [(&str, &str, &str); 2] = [
    ("x-consul-namespace", "ns", "Namespaces"),
    ("x-consul-partition", "partition", "Partitions"),
];

/// Further selectors in query strings, and what they select.
const PARAMETERS: [(&str, &str); 3] = [
    ("sg", "Sameness groups"),
    ("sameness-group", "Sameness groups"),
    ("authmethod-ns", "Namespaces"),
];

fn check(place: &str, name: &str, kind: &str, given: &str) -> Result<(), Failure> {
    match given {
        "" | "default" => Ok(()),
        _ => {
            let text =
                format!("{kind} are a Consul Enterprise feature; only \"default\" is accepted");
            Err(Failure::BadRequest(format!(
                "Invalid {place}: {name:?} - {text}"
            )))
        }
    }
}

/// Checks the headers of a request.
pub(crate) fn check_headers(headers: &HeaderMap) -> Result<(), Failure> {
    for (given, value) in headers {
        if let Some((name, _, kind)) = SELECTORS.iter().find(|(name, ..)| *name == given.as_str()) {
            // A value that is not text is not the default one.
            check("header", name, kind, value.to_str().unwrap_or("?"))?;
        }
    }
    Ok(())
}

/// Checks the query string of a request.
pub(crate) fn check_params(params: &Params<'_>) -> Result<(), Failure> {
    let all = SELECTORS
        .iter()
        .map(|(_, name, kind)| (*name, *kind))
        .chain(PARAMETERS);
    for (name, kind) in all {
        params
            .all(name)
            .try_for_each(|given| check("query parameter", name, kind, given))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_namespace_and_partition_are_accepted() {
        for (query, accepted) in [
            ("", true),
            ("ns=&partition=default", true),
            ("recurse&ns=team-b", false),
            ("partition=west", false),
            ("ns=*", false),
            ("ns=&ns=team-b", false),
            ("sg=group", false),
            ("authmethod-ns=team-b", false),
        ] {
            assert_eq!(
                check_params(&Params::parse(query).unwrap()).is_ok(),
                accepted,
                "{query}"
            );
        }
        let headers = HeaderMap::from_iter([(
            "x-consul-namespace".parse().unwrap(),
            "team-b".parse().unwrap(),
        )]);
        let error = check_headers(&headers).unwrap_err().to_string();
        assert!(
            error.contains("Namespaces are a Consul Enterprise feature"),
            "{error}"
        );
        check_headers(&HeaderMap::new()).unwrap();
        let repeated = ["default", "west"].map(|value| {
            (
                "x-consul-partition".parse().unwrap(),
                value.parse().unwrap(),
            )
        });
        check_headers(&HeaderMap::from_iter(repeated)).unwrap_err();
    }
}
