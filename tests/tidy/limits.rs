//! `control/docs/limits.md` has the numbers of the code, and no maximum is missing from it
//! unnoticed.

use std::collections::BTreeMap;

use callboard_tests::binaries::workspace;
use callboard_tests::sources::sources;
use syn::visit::Visit;
use syn::{BinOp, Expr, ExprLit, ItemConst, Lit, Type};

const UNITS: [(&str, u64); 8] = [
    ("", 1),
    ("bytes", 1),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("s", 1),
    ("min", 60),
    ("h", 3600),
];

/// Collects constants, also those inside functions.
struct Constants(Vec<ItemConst>);

impl Visit<'_> for Constants {
    fn visit_item_const(&mut self, constant: &ItemConst) {
        self.0.push(constant.clone());
    }
}

/// The files of the SDK and the sidecar with the limits of files and of the edge.
const DATA_PLANE: [&str; 8] = [
    "sdk/src/net/bounded_file.rs",
    "sdk/src/net/tls.rs",
    "sdk/src/net/windows.rs",
    "sidecar/src/config/file.rs",
    "sidecar/src/clients/usage.rs",
    "sidecar/src/config/edge.rs",
    "sidecar/src/edge/",
    "sidecar/src/listeners/http_settings.rs",
];

/// The constants of the control node and of those files, by `path#NAME`.
fn constants() -> BTreeMap<String, ItemConst> {
    let mut all = BTreeMap::new();
    for (path, text) in sources("rs") {
        let is_product = (path.starts_with("proto/") || path.starts_with("control/"))
            && !path.contains("simulator");
        let is_listed = DATA_PLANE.iter().any(|start| path.starts_with(start));
        if (is_product || is_listed) && path.contains("/src/") && text.contains("const ") {
            let mut found = Constants(Vec::new());
            found.visit_file(&syn::parse_file(&text).expect("the source is valid"));
            all.extend(
                found
                    .0
                    .into_iter()
                    .map(|constant| (format!("{path}#{}", constant.ident), constant)),
            );
        }
    }
    all
}

/// The value of a number, or of a duration in seconds.
fn value(expression: &Expr) -> Option<u64> {
    match expression {
        Expr::Lit(ExprLit {
            lit: Lit::Int(number),
            ..
        }) => number.base10_parse().ok(),
        Expr::Binary(binary) => match binary.op {
            BinOp::Mul(_) => Some(value(&binary.left)? * value(&binary.right)?),
            BinOp::Shl(_) => Some(value(&binary.left)? << value(&binary.right)?),
            _ => None,
        },
        Expr::Call(call) => match &*call.func {
            Expr::Path(name) if name.path.segments.last()?.ident == "from_secs" => {
                value(call.args.first()?)
            }
            _ => None,
        },
        _ => None,
    }
}

/// The value of a text such as `512 KiB` or `10,000`.
fn stated(text: &str) -> Option<u64> {
    let (number, unit) = text.split_once(' ').unwrap_or((text, ""));
    Some(
        number.replace(',', "").parse::<u64>().ok()?
            * UNITS.iter().find(|(name, _)| *name == unit)?.1,
    )
}

#[test]
fn the_page_lists_every_limit_as_the_code_has_it() {
    let page = std::fs::read_to_string(workspace().join("control/docs/limits.md"))
        .expect("the page exists");
    let mut constants = constants();
    let mut wrong = Vec::new();
    let links = page
        .split('[')
        .filter_map(|link| link.split_once(')')?.0.split_once("]("));
    for (text, target) in links.filter(|(_, target)| target.contains(".rs#")) {
        let name = target.replace("../../", "").replace("../", "control/");
        let actual = constants
            .remove(&name)
            .and_then(|constant| value(&constant.expr));
        if actual.is_none() || actual != stated(text) {
            wrong.push(format!("{name}: the page says {text}, the code {actual:?}"));
        }
    }
    for line in include_str!("internal_bounds.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (path, names) = line.split_once(' ').expect("a line has a path and names");
        let gone = names
            .split(' ')
            .filter(|name| constants.remove(&format!("{path}#{name}")).is_none());
        wrong.extend(gone.map(|name| format!("{path}#{name}: remove it from internal_bounds.txt")));
    }
    for (name, constant) in constants {
        let is_timeout =
            matches!(&*constant.ty, Type::Path(name) if name.path.is_ident("Duration"));
        if name.ends_with("_MAX") && !is_timeout {
            wrong.push(format!(
                "{name}: add it to limits.md or, if no user can reach it, to internal_bounds.txt"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
