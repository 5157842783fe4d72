//! `run --consul-env`: the variables in which Consul's clients look for their agent and token.

use std::collections::BTreeMap;

use anyhow::Context as _;
use callboard::internal::config::read_token;
use callboard_sidecar::ControlConfig;

const ADDRESS: &str = "CONSUL_HTTP_ADDR";
const TOKEN: &str = "CONSUL_HTTP_TOKEN";
const TOKEN_FILE: &str = "CONSUL_HTTP_TOKEN_FILE";

/// Returns the variables that the application lacks. `inherited` reads one that it has already.
pub(crate) fn variables(
    control: &ControlConfig,
    inherited: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<BTreeMap<String, String>> {
    let own = |name| inherited(name).filter(|value| !value.is_empty());
    let mut variables = BTreeMap::new();

    let servers: Vec<&str> = control.servers.iter().map(|it| plain(it)).collect();
    if let Some(list) = own(ADDRESS) {
        // The token must not go to another cluster.
        if !list.split(',').all(|it| servers.contains(&plain(it))) {
            return Ok(variables);
        }
    } else if let Some(first) = servers.first() {
        variables.insert(ADDRESS.to_owned(), (*first).to_owned());
    }

    // Clients prefer the file, so ours would replace the application's own token.
    if own(TOKEN).or_else(|| own(TOKEN_FILE)).is_some() {
        return Ok(variables);
    }

    // Most clients outside Go read no file.
    if let Some(path) = &control.token_file {
        let token = read_token(path).with_context(|| format!("reading {}", path.display()))?;
        variables.insert(TOKEN.to_owned(), token);
        variables.insert(TOKEN_FILE.to_owned(), path.display().to_string());
    } else if let Some(token) = &control.token {
        variables.insert(TOKEN.to_owned(), token.clone());
    } else if control.login.is_some() {
        tracing::warn!("--consul-env passes no token of a login; the application needs its own");
    }
    Ok(variables)
}

/// The clients for Python take only `HOST:PORT`.
fn plain(server: &str) -> &str {
    let server = server.trim().trim_end_matches('/');
    server.strip_prefix("http://").unwrap_or(server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_application_has_stays_and_the_token_goes_to_no_other_cluster() {
        let mut control = callboard_sidecar::Config::default().control;
        control.token = Some("ours".to_owned());

        for (name, value, expected) in [
            ("OTHER", "a", "127.0.0.1:8500 ours"),
            (TOKEN, "", "127.0.0.1:8500 ours"),
            (TOKEN, "theirs", "127.0.0.1:8500"),
            (TOKEN_FILE, "/theirs", "127.0.0.1:8500"),
            (ADDRESS, "http://127.0.0.1:8500/", "ours"),
            (ADDRESS, "consul.example.com:8500", ""),
        ] {
            let inherited = |asked: &str| (asked == name).then(|| value.to_owned());
            let added = Vec::from_iter(variables(&control, inherited).unwrap().into_values());
            assert_eq!(added.join(" "), expected, "{name}={value}");
        }
    }
}
