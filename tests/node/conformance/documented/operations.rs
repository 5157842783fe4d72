//! Every documented operation exists, or is refused and has a reason in `missing.txt`; every other
//! operation is an addition.

use std::collections::{BTreeMap, BTreeSet};

use callboard_tests::conformance::Section;
use callboard_tests::description;
use callboard_tests::node::Node;

use super::{data, lines, operations};

#[test]
fn every_documented_operation_exists_or_is_refused_by_name() {
    let node = Node::dev();
    let paths = description::paths(&node.http, None);
    let missing = data("missing.txt");
    let parse = |line: &'_ str| {
        let (prefix, text) = line.split_once(": ").expect("a line has a reason");
        (prefix.to_owned(), text.to_owned())
    };
    let missing: BTreeMap<String, String> = lines(&missing).map(parse).collect();
    let mut used = BTreeSet::new();
    let mut wrong = Vec::new();
    let mut known = BTreeSet::new();
    let mut page = Section::new(
        "fields",
        "Missing operations",
        &["Operation", "Status", "Reason"],
    );
    for operation in operations() {
        let name = operation.name();
        let method = operation.method.to_lowercase();
        let template = description::template(&paths, &operation.path);
        if let Some(template) = template.filter(|template| paths[*template].get(&method).is_some())
        {
            known.insert(format!("{} {template}", operation.method));
            continue;
        }
        let Some((prefix, why)) = missing
            .iter()
            .find(|(prefix, _)| operation.path.starts_with(prefix.as_str()))
        else {
            wrong.push(format!(
                "{name}: not in the API description, and not in missing.txt"
            ));
            continue;
        };
        used.insert(prefix);
        let path = operation.path.replace(['{', '}'], "");
        let reply = node
            .http
            .request(&operation.method, &path, b"{}")
            .expect("the node answers");
        if reply.status < 400 || !reply.text().contains(why.as_str()) {
            wrong.push(format!("{name}: {} {}", reply.status, reply.text()));
        }
        page.row([name, reply.status.to_string(), why.clone()]);
    }
    for (path, item) in &paths {
        for (method, operation) in item.as_object().expect("a path has operations") {
            let name = format!("{} {path}", method.to_uppercase());
            // Consul's own web interface uses the internal ones.
            let is_internal = ["/v1/internal/", "/metrics", "/ui/"]
                .iter()
                .any(|start| path.starts_with(start));
            if operation["x-callboard-origin"] != "callboard"
                && !is_internal
                && !known.contains(&name)
            {
                wrong.push(format!(
                    "{name}: Consul does not document it; mark it as an extension"
                ));
            }
        }
    }
    wrong.extend(
        missing
            .keys()
            .filter(|prefix| !used.contains(prefix))
            .map(|prefix| format!("{prefix}: needless")),
    );
    assert!(
        wrong.is_empty(),
        "{} operations are wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    page.hold();
}
