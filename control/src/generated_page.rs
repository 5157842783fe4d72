//! For the tests that make a page of `docs` from the code.

use std::path::Path;

/// Compares a page with what the code says; with `CALLBOARD_WRITE_TABLES`, writes it.
pub(crate) fn check_page(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("docs")
        .join(name);
    if std::env::var_os("CALLBOARD_WRITE_TABLES").is_some() {
        std::fs::write(&path, text).expect("writing the page succeeds");
    }
    let page = std::fs::read_to_string(&path).expect("the page exists");
    let first = page.lines().zip(text.lines()).find(|(old, new)| old != new);
    assert!(
        page == text,
        "docs/{name} differs from the code at {first:?}; CALLBOARD_WRITE_TABLES=1 updates it"
    );
}

/// A text as the cell of a table.
pub(crate) fn table_cell(text: &str) -> String {
    text.trim()
        .replace('|', "\\|")
        .replace('<', "&lt;")
        .replace('\n', " ")
}
