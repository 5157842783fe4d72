//! Reads a unit of `init -host` as the keys of a service or an edge.

use std::net::{IpAddr, SocketAddr};

use callboard_common::site_file::names::unit_name;
use callboard_proto::site::{Settings, Unit};
use serde_json::{Value, json};

use super::flags;
use crate::site::changes::{keys_of_unit, leaves};
use crate::site::sidecar::Placed;

const FIRST_LINE: &str = "# `callboard init` writes this file.";

/// A service on a host.
pub(super) struct StoredUnit {
    pub(super) is_edge: bool,
    /// Its keys in the file, without those that have their defaults.
    pub(super) keys: Settings,
}

/// Whether a host that has the unit `text` runs the service as described, and so needs no restart.
pub(in crate::site) fn runs_as(text: &str, placed: Placed<'_>) -> bool {
    // The variables of such a unit are in the file that has the secrets now.
    let described = Unit {
        secrets: Default::default(),
        ..placed.unit.clone()
    };
    read(text, placed.service, placed.host, placed.address)
        .is_ok_and(|stored| leaves(&stored.keys) == leaves(&keys_of_unit(&described)))
}

/// Reads the text of a unit. The error says why it has no form in the file.
pub(super) fn read(
    text: &str,
    service: &str,
    host: &str,
    address: IpAddr,
) -> Result<StoredUnit, String> {
    let text = text.replace("\\\n", " ");
    let setting = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
    let words = setting("ExecStart=").and_then(words);
    let words = words.filter(|_| text.starts_with(FIRST_LINE));
    let Some([_sidecar, subcommand, arguments @ ..]) = words.as_deref() else {
        return Err("`init` has not written this unit".to_owned());
    };

    let mut parts = arguments.splitn(2, |word| word == "--");
    let mut keys = flags::keys(parts.next().unwrap_or_default()).map_err(|flag| {
        format!(
            "the file has no key for {flag}; take it out of the unit, and write its settings \
                 into the file afterwards"
        )
    })?;
    let is_edge = subcommand == "edge";
    if is_edge {
        keys.remove("meta");
        return Ok(StoredUnit { is_edge, keys });
    }

    keys.insert("command".to_owned(), json!(parts.next()));
    let workdir = setting("WorkingDirectory=").map(|path| path.replace("%%", "%"));
    let workdir = workdir.filter(|path| *path != format!("/var/lib/{}", unit_name(service)));
    keys.extend(workdir.map(|path| ("workdir".to_owned(), path.into())));
    keys.extend(setting("User=").map(|user| ("user".to_owned(), user.into())));

    let meta = keys.get_mut("meta").and_then(Value::as_object_mut);
    let version = meta.and_then(|meta| meta.remove("version"));
    keys.extend(version.map(|version| ("version".to_owned(), version)));

    // A site has the mesh by default.
    if let Some(inbound) = keys.entry("inbound").or_insert(json!({})).as_object_mut()
        && inbound.remove("mesh").is_none()
    {
        inbound.insert("mesh".to_owned(), false.into());
    }
    let admin = SocketAddr::new(address, 0).to_string();
    for (key, default) in [("id", format!("{service}-{host}")), ("admin", admin)] {
        keys.retain(|name, value| name != key || *value != default);
    }
    Ok(StoredUnit { is_edge, keys })
}

/// The words of `ExecStart`. `init` has quoted them in the way that a shell reads too.
fn words(line: &str) -> Option<Vec<String>> {
    let words = shlex::split(line)?.into_iter();
    Some(
        words
            .map(|it| it.replace("%%", "%").replace("$$", "$"))
            .collect(),
    )
}
