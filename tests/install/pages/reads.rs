//! Tells the blocks that a test may repeat from those that change something.

/// The beginnings of the commands that only read.
const READS: &[&str] = &[
    "curl ",
    "dig ",
    "docker compose logs ",
    "grep ",
    "promtool ",
    "sudo journalctl ",
    "callboard doctor",
    "callboard kv get ",
    "callboard members",
    "callboard operator autopilot state",
    "callboard operator datacenter list",
    "callboard operator raft list-peers",
    "callboard resolve ",
    "callboard services history ",
    "callboard services list",
    "callboard services get ",
    "callboard status",
];

/// The beginnings of curl's flags for another method than GET.
const WRITING_FLAGS: [&str; 9] = [
    "-X",
    "-d",
    "-F",
    "-T",
    "--request",
    "--data",
    "--form",
    "--json",
    "--upload",
];

pub(super) fn only_reads(commands: &str) -> bool {
    let joined = commands.replace("\\\n", " ");
    let mut lines = joined.lines().filter(|line| !line.starts_with('#'));
    lines.all(|line| is_read(line.trim_start_matches("docker compose exec registry ")))
}

fn is_read(line: &str) -> bool {
    let writes = |word: &str| WRITING_FLAGS.iter().any(|flag| word.starts_with(flag));
    let is_writing_curl = line.starts_with("curl ") && line.split(' ').any(writes);
    READS.iter().any(|read| line.starts_with(read)) && !is_writing_curl
}
