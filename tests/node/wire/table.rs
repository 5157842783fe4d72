//! Makes a conformance page from the results of a replay.

use std::collections::{BTreeMap, BTreeSet};

use callboard_tests::conformance::Section;

/// One response, compared with the recorded one.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    /// The method and route, or the DNS query.
    pub(crate) endpoint: String,
    /// The query parameters, the token and the recorded status.
    pub(crate) request: String,
    /// The reasons for the differences; empty for an equal response.
    pub(crate) explained: BTreeSet<&'static str>,
}

/// Describes a request by the names of its query parameters, its token and the recorded status.
pub(crate) fn describe(path: &str, token: Option<&str>, status: u64) -> String {
    let query = path.split_once('?').map_or("", |(_, query)| query);
    let names: BTreeSet<&str> = query
        .split('&')
        .filter_map(|pair| pair.split('=').next())
        .filter(|name| !name.is_empty())
        .collect();
    let mut names: Vec<String> = names.into_iter().map(|name| format!("`{name}`")).collect();
    names.extend(token.map(str::to_owned));
    if names.is_empty() {
        status.to_string()
    } else {
        format!("{} → {status}", names.join(" "))
    }
}

/// Compares the results of a replay with their page, or writes them there.
pub(crate) fn write(page: &'static str, title: &str, rows: &[Row]) {
    let mut counts: BTreeMap<(&str, &str, &BTreeSet<&'static str>), usize> = BTreeMap::new();
    for row in rows {
        *counts
            .entry((&row.endpoint, &row.request, &row.explained))
            .or_default() += 1;
    }
    let equal = rows.iter().filter(|row| row.explained.is_empty()).count();
    let about = format!(
        "{} responses compared with the recording: {equal} equal, {} different for a stated \
         reason, 0 unexplained.",
        rows.len(),
        rows.len() - equal
    );
    let mut section = Section::new(
        page,
        title,
        &[
            "Operation",
            "Parameters and recorded status",
            "Count",
            "Response",
        ],
    )
    .about(&about);
    for ((endpoint, request, explained), count) in counts {
        let response = if explained.is_empty() {
            "as recorded".to_owned()
        } else {
            explained.iter().copied().collect::<Vec<_>>().join("; ")
        };
        section.row([endpoint, request, &count.to_string(), &response]);
    }
    section.hold();
}

#[test]
fn a_description_names_the_parameters_and_the_token() {
    assert_eq!(
        describe("/v1/kv/a?raw&index=3&wait=1s", Some("(limited)"), 200),
        "`index` `raw` `wait` (limited) → 200"
    );
    assert_eq!(describe("/v1/kv/a", None, 404), "404");
}
