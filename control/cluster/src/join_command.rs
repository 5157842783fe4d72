//! Entries of `retry_join` in the form `exec=COMMAND`: a program that prints the addresses.
//!
//! Only the configuration may name a command. The functions that join an address of an HTTP request
//! must therefore not come here.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use crate::gossip::JoinError;

/// The time limit of a command.
const TIME_MAX: Duration = Duration::from_secs(30);
/// The longest output of a command, in bytes.
const OUTPUT_MAX: usize = 64 * 1024;
/// How many characters of its error output a message shows.
const SHOWN_CHARS: usize = 512;

/// The command line of an entry; `None` for an address.
#[must_use]
pub fn command_line(entry: &str) -> Option<&str> {
    entry.trim().strip_prefix("exec=")
}

/// The addresses that an entry stands for: the words that its command prints, or else the entry.
pub(crate) async fn addresses(entry: &str) -> Result<Vec<String>, JoinError> {
    let Some(line) = command_line(entry) else {
        return Ok(vec![entry.to_owned()]);
    };

    // As in Nomad, there is no shell.
    let mut words = line.split_whitespace();
    let program = words.next().unwrap_or_default();
    let mut command = Command::new(program);
    command.args(words);

    // The arguments stay out of the error, because they may be secrets.
    let printed = tokio::time::timeout(TIME_MAX, run(command)).await;
    printed
        .unwrap_or_else(|_elapsed| Err(io::Error::other(format!("no exit within {TIME_MAX:?}"))))
        .map_err(|error| JoinError::Command {
            program: program.to_owned(),
            reason: error.to_string(),
        })
}

/// Runs a command, and returns the words that it prints. Dropping the future kills the process.
async fn run(mut command: Command) -> io::Result<Vec<String>> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdout = child.stdout.take().expect("the output is piped");
    let stderr = child.stderr.take().expect("the error output is piped");
    let (output, errors, status) = tokio::try_join!(read(stdout), read(stderr), child.wait())?;

    if !status.success() {
        let errors: String = errors.trim().chars().take(SHOWN_CHARS).collect();
        return Err(io::Error::other(format!("{status}: {errors:?}")));
    }

    // `jq` and the command lines of clouds print their strings in quotes.
    let addresses: Vec<String> = output
        .split_whitespace()
        .map(|word| word.trim_matches(['"', '\'']).to_owned())
        .filter(|address| !address.is_empty())
        .collect();
    if addresses.is_empty() {
        return Err(io::Error::other("it printed no address"));
    }
    Ok(addresses)
}

async fn read(pipe: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut limited = pipe.take(OUTPUT_MAX as u64 + 1);
    if limited.read_to_end(&mut bytes).await? > OUTPUT_MAX {
        return Err(io::Error::other(format!(
            "it printed more than {OUTPUT_MAX} bytes"
        )));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_stands_for_the_words_that_it_prints() {
        for (entry, expected) in [
            ("10.0.0.1", &["10.0.0.1"][..]),
            ("exec=echo a:1  [::1]:2", &["a:1", "[::1]:2"]),
            (r"exec=printf a\nb\tc\n", &["a", "b", "c"]),
            (
                r#"exec=echo "a:1" '[::1]' "" "b c""#,
                &["a:1", "[::1]", "b", "c"],
            ),
            ("exec=echo $HOME;", &["$HOME;"]),
        ] {
            assert_eq!(addresses(entry).await.unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn a_failure_names_the_program_and_the_reason() {
        for (entry, expected) in [
            ("exec=/missing/program", "No such file"),
            ("exec=false curtain", "\"false\" failed: exit status: 1"),
            ("exec=cat /missing/file", "cat: /missing/file"),
            ("exec=true", "no address"),
            ("exec=yes", "more than 65536 bytes"),
        ] {
            let error = addresses(entry).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("curtain"), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_that_hangs_is_given_up() {
        let error = addresses("exec=sleep 600").await.unwrap_err().to_string();
        assert!(error.contains("no exit within 30s"), "{error}");
    }
}
