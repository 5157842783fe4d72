//! Links between documentation pages lead to files and headings that exist.

use std::collections::BTreeSet;
use std::fs;

use callboard_tests::binaries::workspace;

use crate::sources::sources;

/// The text outside code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchors of the headings, as GitHub makes them.
fn anchors(page: &str) -> BTreeSet<String> {
    let text = prose(page);
    let headings = text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        let kept = heading.to_lowercase().replace(' ', "-");
        kept.chars().filter(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_')).collect()
    };
    headings.map(anchor).collect()
}

/// The targets of the links in a page, except those in code. rustdoc checks the links to items.
fn links(page: &str) -> Vec<String> {
    let prose: String = prose(page).split('`').step_by(2).collect();
    let targets = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets
        .filter(|target| !target.contains("::") && !target.contains("://") && !target.contains(' '))
        .map(str::to_owned)
        .collect()
}

#[test]
fn links_between_pages_lead_somewhere() {
    let mut broken = Vec::new();
    let mut checked = 0;
    for (page, text) in sources("md") {
        let path = workspace().join(&page);
        for link in links(&text) {
            checked += 1;
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            // `limits` checks the anchors that name constants.
            let found = if anchor.is_empty() || target.extension().is_some_and(|extension| extension == "rs") {
                target.exists()
            } else {
                fs::read_to_string(&target).is_ok_and(|text| anchors(&text).contains(anchor))
            };
            if !found {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(checked > 50, "{checked}");
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}
