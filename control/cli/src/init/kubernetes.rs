//! `init -kubernetes`: the Secret from which the Helm chart takes certificates, the gossip key and
//! tokens.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use callboard_cluster::private_files;
use callboard_cluster::tls::issue::{Issued, Role};
use serde_json::{Value, json};
use uuid::Uuid;

use super::directory::{self, CA, CA_KEY, Node, urls};
use super::files::{common, issue, new_authority};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::file_text;
use crate::keygen::gossip_key;
use crate::output::print_line;

/// The manifest of the Secret.
pub(super) const SECRET: &str = "secret.json";
/// The address of `kubectl port-forward`. Other clients verify the name `server.DATACENTER.consul`.
const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Puts a new certificate, which all servers share, into a manifest, and returns its text.
fn with_certificate(
    mut secret: Value,
    datacenter: &str,
    days: u32,
    ca: &Issued,
) -> Result<String, Failure> {
    let issued = issue(
        &Node {
            name: "callboard".to_owned(),
            address: LOCAL,
        },
        Role::Server,
        datacenter,
        days,
        ca,
        None,
    )?;
    secret["stringData"]["server.pem"] = issued.certificate.into();
    secret["stringData"]["server-key.pem"] = issued.key.into();
    Ok(format!("{secret:#}\n"))
}

pub(super) fn create(datacenter: &str, days: u32, folder: &Path) -> CommandResult {
    let hint = "name a new directory; the keys of a cluster are never overwritten";
    directory::check_absent(folder).map_err(|failure| failure.hint(hint))?;
    let ca = new_authority()?;
    let [management, recovery] = [(); 2].map(|()| Uuid::new_v4().to_string());
    let dns = Uuid::new_v4();
    let tokens = json!({
        "initial_management": management,
        "agent_recovery": recovery,
        "dns": dns.to_string(),
    });
    let settings =
        json!({"datacenter": datacenter, "encrypt": gossip_key()?, "acl": {"tokens": tokens}});
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "callboard"},
        "stringData": {
            "ca.pem": ca.certificate,
            "settings.json": settings.to_string(),
            "recovery.token": recovery,
        },
    });
    let mut files = common(&ca, &management, dns, &urls([LOCAL].into_iter()), "");
    files.push((
        SECRET.to_owned(),
        with_certificate(secret, datacenter, days, &ca)?,
    ));
    directory::write(folder, &files)?;
    print_line(format!(
        "\
Created {folder}, readable only by you. Keep {CA_KEY} and management.token like a root password.
1. Install the servers:
     kubectl create namespace callboard
     kubectl -n callboard apply --server-side -f {folder}/{SECRET}
     helm -n callboard install callboard control/packaging/chart --wait
2. While `kubectl -n callboard port-forward service/callboard 8501` runs, in {folder}:
     . ./env.sh
     sh finish.sh",
        folder = folder.display()
    ))?;
    Ok(0)
}

/// Replaces the certificate in the manifest.
pub(super) fn renew(days: u32, folder: &Path) -> CommandResult {
    let path = folder.join(SECRET);
    let read = |name: &str| file_text(&folder.join(name).to_string_lossy());
    let damaged = || {
        Failure::usage(format!(
            "{} is not the Secret that init wrote",
            path.display()
        ))
    };
    // The file is generated, so the position of a syntax error would not help.
    let parse = |text: &str| serde_json::from_str::<Value>(text).map_err(|_not_json| damaged());
    let secret = parse(&read(SECRET)?)?;
    let settings = parse(
        secret["stringData"]["settings.json"]
            .as_str()
            .ok_or_else(damaged)?,
    )?;
    let ca = Issued {
        certificate: read(CA)?,
        key: read(CA_KEY)?,
    };
    let text = with_certificate(
        secret,
        settings["datacenter"].as_str().ok_or_else(damaged)?,
        days,
        &ca,
    )?;
    let unwritable =
        |error| Failure::caused_by(Kind::Failed, format!("writing {}", path.display()), &error);
    private_files::replace(&path, text.as_bytes()).map_err(unwritable)?;
    print_line(format!(
        "Renewed {} for {days} days. Apply it, and restart the StatefulSet",
        path.display()
    ))
    .map(|()| 0)
}
