//! Builds the manual as a book with mdBook.
//!
//! The pages are copied with their paths, so that a link works in the book as it does in the
//! repository. The files that they link to are added afterwards.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use callboard_tests::binaries::workspace;
use callboard_tests::manual::{self, Chapter, INDEX};
use callboard_tests::tools::Source;

use crate::install;
use crate::step::{Outcome, all, missing, run};

/// The directory with the settings and the style of the book.
const SETTINGS: &str = "control/docs/book";

/// The pages before the first part, with their titles. The first is the book's front page.
const FRONT: [(&str, &str); 2] = [("Callboard", "README.md"), ("Contents", INDEX)];

/// Builds the book in `target/book`, and fails if one of its links leads nowhere.
pub(crate) fn build() -> Outcome {
    let sources = [Source::Conda("0.5.2"), Source::Crate("0.5.2")];
    let mdbook = install::cargo_tool("mdbook", &sources).map_err(missing)?;

    let chapters = manual::chapters();
    let mut pages: Vec<&str> = FRONT.iter().map(|(_, path)| *path).collect();
    pages.extend(chapters.iter().map(|chapter| chapter.path.as_str()));

    let staging = tempfile::tempdir().map_err(|error| format!("creating a directory: {error}"))?;
    stage(staging.path(), &pages, &summary(&chapters))
        .map_err(|error| format!("copying the pages: {error}"))?;

    let book = workspace().join("target/book");
    run(Command::new(mdbook)
        .arg("build")
        .arg(staging.path())
        .arg("--dest-dir")
        .arg(&book))?;

    let built = pages
        .iter()
        .map(|page| page.replace(".md", ".html"))
        .chain(["index.html".to_owned()]);
    all(built.map(|page| complete_links(&book, &pages, Path::new(&page))))?;

    println!("   open {}", book.join("index.html").display());
    Ok(())
}

/// The table of contents, in mdBook's format. A group is a heading without a page.
fn summary(chapters: &[Chapter]) -> String {
    let mut lines: Vec<String> = FRONT
        .iter()
        .map(|(title, path)| format!("[{title}]({path})"))
        .collect();

    let mut previous: Option<&Chapter> = None;
    for chapter in chapters {
        let begins_part = previous.is_none_or(|previous| previous.part != chapter.part);
        if begins_part {
            lines.push(format!("\n# {}\n", chapter.part));
        }

        let begins_group = previous.is_none_or(|previous| previous.group != chapter.group);
        if let Some(group) = chapter.group.as_ref().filter(|_| begins_group) {
            lines.push(format!("- [{group}]()"));
        }

        let depth = usize::from(chapter.group.is_some()) + usize::from(chapter.is_nested);
        let indent = "  ".repeat(depth);
        lines.push(format!("{indent}- [{}]({})", chapter.title, chapter.path));
        previous = Some(chapter);
    }
    lines.join("\n")
}

/// Lays out what mdBook reads: its settings, and the pages below `src`.
fn stage(staging: &Path, pages: &[&str], summary: &str) -> io::Result<()> {
    for name in ["book.toml", "book.css"] {
        copy(&Path::new(SETTINGS).join(name), &staging.join(name))?;
    }

    let pages_root = staging.join("src");
    for page in pages {
        copy(Path::new(page), &pages_root.join(page))?;
    }
    fs::write(pages_root.join("SUMMARY.md"), summary)
}

/// Checks the links and images of a built page, and adds the files that they need to the book.
fn complete_links(book: &Path, pages: &[&str], page: &Path) -> Result<(), String> {
    let failed = |problem: String| format!("{}: {problem}", page.display());
    let mut html =
        fs::read_to_string(book.join(page)).map_err(|error| failed(error.to_string()))?;

    for link in local_links(&html) {
        let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let target = if file.is_empty() {
            page.to_owned()
        } else {
            manual::resolve(page, file)
        };

        // mdBook renames every link to Markdown, also one to a file that is no page of the manual.
        let source = target.with_extension("md");
        let is_outside =
            file.ends_with(".html") && !pages.iter().any(|page| source == Path::new(page));
        let (file, target) = if is_outside {
            (file.replace(".html", ".md"), source)
        } else {
            (file.to_owned(), target)
        };

        let completed = match target.extension().and_then(|extension| extension.to_str()) {
            Some("html") => find_heading(&book.join(&target), anchor),
            Some("png" | "svg") => copy(&target, &book.join(&target)),
            // A browser would download a source file. As text, it shows it.
            _ => {
                html = html.replace(&format!("href=\"{link}\""), &format!("href=\"{file}.txt\""));
                copy(&target, &book.join(format!("{}.txt", target.display())))
            }
        };
        completed.map_err(|error| failed(format!("{link}: {error}")))?;
    }

    fs::write(book.join(page), html).map_err(|error| failed(error.to_string()))
}

/// The targets of the links and images in the text of a page, apart from other sites.
fn local_links(html: &str) -> Vec<String> {
    let text = html.split("<main>").nth(1).unwrap_or_default();
    let text = text.split("</main>").next().unwrap_or_default();

    // In the code of a page, `<` is escaped, so every tag here is a real one.
    let tags = text.split('<').filter_map(|rest| rest.split('>').next());
    tags.filter_map(|tag| tag.split(" href=\"").nth(1).or(tag.split(" src=\"").nth(1)))
        .filter_map(|rest| rest.split('"').next())
        .filter(|target| !target.contains("://"))
        .map(str::to_owned)
        .collect()
}

fn find_heading(page: &Path, anchor: &str) -> io::Result<()> {
    let html = fs::read_to_string(page)?;
    if anchor.is_empty() || html.contains(&format!(" id=\"{anchor}\"")) {
        Ok(())
    } else {
        Err(io::Error::other("the page has no such heading"))
    }
}

/// Copies a file of the workspace, and creates the directories for the copy.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to.with_file_name(""))?;
    fs::copy(workspace().join(from), to).map(drop)
}
