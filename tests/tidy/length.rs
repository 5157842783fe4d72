//! Counts lines of code, so that the growth of a package is seen. A crate of the control node has a
//! limit.
#![allow(clippy::print_stdout, reason = "the suite prints figures")]

use callboard_tests::sources::sources;

use crate::sources::PACKAGES;

/// A crate that grows beyond this has more than one job.
const CONTROL_CRATE_MAX: usize = 15_000;

#[test]
fn no_crate_of_the_control_node_is_too_long() {
    let files = sources("rs");
    for package in PACKAGES {
        let directory = format!("{package}/src/");
        let lines: usize = files
            .iter()
            .filter(|(path, _)| path.starts_with(&directory))
            .map(|(path, text)| lines_of_code(path, text))
            .sum();
        println!("figure: {package} has {lines} lines of code");
        assert!(lines > 0, "{package} has no sources");
        assert!(
            !package.starts_with("control") || lines <= CONTROL_CRATE_MAX,
            "{package} has {lines} lines"
        );
    }
}

/// Counts the lines that are neither blank, comment nor test.
fn lines_of_code(path: &str, text: &str) -> usize {
    if path.ends_with("tests.rs") || path.contains("/tests/") {
        return 0;
    }
    let mut count = 0;
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let code = line.trim_start();
        if code.starts_with("#[cfg(test)]") {
            skip_item(&mut lines, &line[..line.len() - code.len()]);
        } else if !code.is_empty() && !code.starts_with("//") {
            count += 1;
        }
    }
    count
}

/// Skips an item: in formatted code it ends with a semicolon on its first line, or a brace at its
/// own indentation.
fn skip_item<'a>(lines: &mut impl Iterator<Item = &'a str>, indentation: &str) {
    for line in lines {
        let Some(code) = line.strip_prefix(indentation) else {
            continue;
        };
        if code.starts_with('}') || (code.ends_with(';') && !code.starts_with(' ')) {
            return;
        }
    }
}

#[test]
fn blanks_comments_and_tests_are_not_counted() {
    let text = "//! A module.\n\nuse a::b;\n\n#[cfg(test)]\nuse c::d;\n/// A function.\nfn e() \
                {\n    // Why.\n    f();\n}\n\n#[cfg(test)]\nmod tests {\n    fn g() {\n    \
                }\n}\nfn h() {}\n";
    assert_eq!(lines_of_code("sdk/src/e.rs", text), 5);
    assert_eq!(lines_of_code("sdk/src/e_tests.rs", text), 0);
}
