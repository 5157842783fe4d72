//! The parts of the manual that teach do so with examples and sentences. Tables belong in the
//! reference. With `--nocapture`, the test prints its figures.

use std::fs;

use callboard_tests::binaries::workspace;
use callboard_tests::manual;

/// What the pages of one part contain. Only the words and semicolons outside examples count.
#[derive(Debug, Default, PartialEq)]
struct Counts {
    words: usize,
    words_in_tables: usize,
    semicolons: usize,
    /// Fenced blocks, also those with output.
    examples: usize,
    pictures: usize,
}

impl Counts {
    fn add(&mut self, page: &str) {
        self.examples += page.matches("```").count() / 2;

        let prose: String = page.split("```").step_by(2).collect();
        for line in prose.lines().filter(|line| !line.starts_with("<!--")) {
            let is_word = |text: &&str| text.contains(char::is_alphanumeric);
            let words = line.split_whitespace().filter(is_word).count();

            self.words += words;
            if line.starts_with('|') {
                self.words_in_tables += words;
            }
            self.semicolons += line.matches(';').count();
            self.pictures += line.matches("![").count();
        }
    }

    fn per_1000_words(&self, count: usize) -> f64 {
        1000.0 * count as f64 / self.words as f64
    }
}

#[test]
fn the_pages_that_teach_have_few_tables() {
    println!("part      words  in tables  examples/1000  semicolons/1000  pictures");
    for part in ["Start", "Tasks", "Concepts"] {
        let mut counts = Counts::default();
        for chapter in manual::chapters().iter().filter(|it| it.part == part) {
            let page = fs::read_to_string(workspace().join(&chapter.path));
            counts.add(&page.expect("the page exists"));
        }

        let percent_in_tables = counts.per_1000_words(counts.words_in_tables) / 10.0;
        println!(
            "{part:<8} {:>6} {percent_in_tables:>8.1} % {:>14.1} {:>16.1} {:>9}",
            counts.words,
            counts.per_1000_words(counts.examples),
            counts.per_1000_words(counts.semicolons),
            counts.pictures,
        );
        assert!(percent_in_tables < 10.0, "{part}: {counts:?}");
    }
}

#[test]
fn examples_and_comments_are_no_prose() {
    let mut counts = Counts::default();
    counts.add("One; two\n<!-- a: b -->\n```sh\na; b\n```\n| three | – |\n![four](a.svg)\n");

    let expected = Counts {
        words: 4,
        words_in_tables: 1,
        semicolons: 1,
        examples: 1,
        pictures: 1,
    };
    assert_eq!(counts, expected);
}
