//! The commands and flags that pages name are in the help of the binaries: also within sentences,
//! and in blocks that no test can run.

use std::collections::BTreeMap;
use std::process::Command;

use callboard_tests::binaries;
use callboard_tests::process::succeed;

use super::page::Page;

/// Words that may stand before the name of a binary.
const PREFIXES: [&str; 7] = ["sudo", "exec", "until", "while", "if", "do", "then"];

/// Help texts by command.
#[derive(Default)]
struct Help(BTreeMap<Vec<String>, String>);

impl Help {
    fn of(&mut self, command: &[String]) -> &str {
        self.0.entry(command.to_vec()).or_insert_with(|| {
            succeed(
                Command::new(binaries::control().with_file_name(&command[0]))
                    .args(&command[1..])
                    .arg("--help"),
            )
        })
    }

    /// The first unknown word of a simple command.
    fn unknown<'c>(&mut self, call: &'c str) -> Option<&'c str> {
        let mut words = call
            .split_whitespace()
            .skip_while(|word| PREFIXES.contains(word) || word.contains('='));
        let binary = words
            .next()
            .filter(|word| ["callboard", "callboard-sidecar"].contains(word))?;
        let mut command = vec![binary.to_owned()];
        let mut has_flags = false;
        for word in words.take_while(|word| !["--", "#"].contains(word)) {
            let help = self.of(&command);
            let name = word.trim_start_matches('-').split('=').next()?;
            if !name.starts_with(|letter: char| letter.is_ascii_lowercase()) {
                continue;
            }
            if word.starts_with('-') {
                has_flags = true;
                let mut flags = help
                    .split([' ', '\n', ',', '[', '='])
                    .filter(|word| word.starts_with('-'));
                if !flags.any(|flag| flag.trim_start_matches('-') == name) {
                    return Some(word);
                }
            } else if !has_flags && (command.len() == 1 || help.contains("\nCommands:")) {
                if !help.contains(&format!("\n  {word} ")) {
                    return Some(word);
                }
                command.push(word.to_owned());
            }
        }
        None
    }

    fn mistakes(&mut self, page: &Page) -> Vec<String> {
        let blocks = page
            .blocks
            .iter()
            .filter(|block| block.language == "sh")
            .map(|block| block.text.as_str());
        let code = blocks
            .chain(page.prose.split('`').skip(1).step_by(2))
            .collect::<Vec<_>>()
            .join("\n");
        let code = code.replace("\\\n", " ");
        // This word selects the exit codes of Consul, and is no command.
        let code = code.replace("callboard consul ", "callboard ");
        // The quoted command of `lock` has flags of its own.
        let code = code.replace(" 'callboard ", "\ncallboard ");
        let calls = code.split(['\n', ';', '|', '&', '(', ')']);
        calls
            .filter_map(|call| {
                Some(format!(
                    "{}: `{}` in `{}`",
                    page.path,
                    self.unknown(call)?,
                    call.trim()
                ))
            })
            .collect()
    }
}

#[test]
fn the_commands_and_flags_on_all_pages_exist() {
    let mut help = Help::default();
    let mistakes: Vec<String> = Page::all()
        .iter()
        .flat_map(|page| help.mistakes(page))
        .collect();
    assert!(
        mistakes.is_empty(),
        "not in the help:\n{}",
        mistakes.join("\n")
    );

    let wrong = "`callboard kv\nnope` `callboard-sidecar run --nope`\n```sh\nA=$(sudo callboard \
                 kv get \\\n -nope a)\n```";
    assert_eq!(help.mistakes(&Page::parse("wrong", wrong)).len(), 3);
}
