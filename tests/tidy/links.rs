//! Links, images and the names of pages in code lead to files and headings that exist, and the
//! index lists every page.

use std::fs;
use std::path::{Path, PathBuf};

use callboard_tests::binaries::workspace;
use callboard_tests::manual::{self, INDEX};
use callboard_tests::sources::sources;

/// The text outside code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchor of a heading, as GitHub makes it.
fn anchor(heading: &str) -> String {
    let kept = heading
        .trim_start_matches('#')
        .trim()
        .to_lowercase()
        .replace(' ', "-");
    kept.chars()
        .filter(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'))
        .collect()
}

/// The targets of the links and images in a page, except those in code.
fn links(page: &str) -> Vec<String> {
    let prose: String = prose(page).split('`').step_by(2).collect();
    let targets = ["](", "src=\"", "href=\""]
        .into_iter()
        .flat_map(|start| prose.split(start).skip(1));
    let definitions = prose
        .lines()
        .filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.1));
    targets
        .chain(definitions)
        .filter_map(|rest| rest.split([')', '"', ' ']).next())
        .filter(|target| !target.contains("://"))
        .map(str::to_owned)
        .collect()
}

/// The pages that a text names, as links. A heading may precede the name in quotes: `"Damage" in
/// cluster.md`.
fn mentions(text: &str) -> Vec<String> {
    let is_outside = |letter: char| !letter.is_alphanumeric() && !"./#-_{}*:".contains(letter);
    let mut found = Vec::new();
    for line in text.lines().filter(|line| line.contains(".md")) {
        for word in line
            .split(is_outside)
            .map(|word| word.trim_end_matches(['.', ':']))
        {
            let stem = word
                .split('#')
                .next()
                .and_then(|file| file.strip_suffix(".md"));
            // Templates, patterns and URLs name no file.
            if stem.is_none_or(|stem| stem.is_empty() || stem.contains(['{', '*', ':'])) {
                continue;
            }
            let heading = line
                .split_once(&format!("\" in {word}"))
                .and_then(|(before, _)| before.rsplit('"').next());
            found.push(heading.map_or(word.to_owned(), |heading| {
                format!("{word}#{}", anchor(heading))
            }));
        }
    }
    found
}

/// The file that a link in the file `from` leads to; `None` if the file or the heading is missing.
fn follow(from: &Path, link: &str) -> Option<PathBuf> {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        from.to_owned()
    } else {
        from.with_file_name(file)
    }
    .canonicalize()
    .ok()?;
    // `limits` checks the anchors that name constants.
    if wanted.is_empty()
        || target
            .extension()
            .is_some_and(|extension| extension == "rs")
    {
        return Some(target);
    }
    let text = prose(&fs::read_to_string(&target).ok()?);
    text.lines()
        .any(|line| line.starts_with('#') && anchor(line) == wanted)
        .then_some(target)
}

#[test]
fn links_and_images_lead_somewhere() {
    let mut broken = Vec::new();
    let mut checked = 0;
    for (page, text) in sources("md") {
        for link in links(&text) {
            checked += 1;
            if follow(&workspace().join(&page), &link).is_none() {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(checked > 50, "{checked}");
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// Code names a page by its path from a directory above the file, or by its name in a manual.
#[test]
fn the_pages_that_code_names_exist() {
    let mut broken = Vec::new();
    let mut checked = 0;
    for (file, text) in sources("")
        .into_iter()
        .filter(|(file, _)| !file.contains("/vendor/"))
    {
        let manuals = [
            "control/docs",
            "tests/expected",
            "sidecar/docs",
            "control/api/console",
            "control/api/console/vendor",
        ];
        let above = Path::new(&file).ancestors().filter_map(Path::parent);
        let directories = above.chain(manuals.map(Path::new));
        let starts: Vec<PathBuf> = directories
            .map(|directory| workspace().join(directory).join("page"))
            .collect();
        for name in mentions(&text) {
            // mdBook's table of contents, which exists only while the book is built.
            if name.starts_with("SUMMARY") {
                continue;
            }
            checked += 1;
            if !starts.iter().any(|start| follow(start, &name).is_some()) {
                broken.push(format!("{file}: {name}"));
            }
        }
    }
    assert!(checked > 50, "{checked}");
    assert!(
        broken.is_empty(),
        "missing pages or headings:\n{}",
        broken.join("\n")
    );
}

#[test]
fn the_index_lists_every_page() {
    let chapters = manual::chapters();
    let missing: Vec<String> = sources("md")
        .into_iter()
        .map(|(page, _)| page)
        .filter(|page| page.contains("/docs/") && page != INDEX)
        .filter(|page| chapters.iter().all(|chapter| chapter.path != *page))
        .collect();
    assert!(
        missing.is_empty(),
        "add these pages to {INDEX}: {missing:#?}"
    );
}

#[test]
fn every_form_of_a_reference_is_found() {
    let page = "[a](a#b) ![c](c.png \"title\") <img src=\"d.png\"> `[e](e)` [f](https://f)\n[g]: g";
    assert_eq!(links(page), ["a#b", "c.png", "d.png", "g"]);
    let code =
        r#"see \"Lost majority\" in cluster.md, or `xds.md#envoy`, {name}.md and limits.md."#;
    assert_eq!(
        mentions(code),
        ["cluster.md#lost-majority", "xds.md#envoy", "limits.md"]
    );
    let index = workspace().join(INDEX);
    assert_eq!(
        ["#start", "#nowhere", "nothing.png"].map(|link| follow(&index, link).is_some()),
        [true, false, false]
    );
}
