//! `init -kubernetes`: the Secret from which the Helm chart takes certificates, the gossip key and
//! tokens.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use callboard_common::private_files;
use callboard_common::site_file::names::label;
use callboard_common::tls::issue::{Issued, Role};
use clap::Args;
use serde_json::{Value, json};
use uuid::Uuid;

use super::directory::{self, CA, CA_KEY, Node, urls};
use super::files::{common, issue, new_authority};
use super::names::{self, Names};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::file_text;
use crate::keygen::gossip_key;
use crate::output::print_line;

/// The manifest of the Secret.
pub(super) const SECRET: &str = "secret.json";
/// The address of `kubectl port-forward`.
const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// The default of both parts of a [`Release`].
const DEFAULT_NAME: &str = "callboard";

/// The Helm release, after which the chart names its Services.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Release {
    /// Namespace of the Helm release, for the names in the certificate [default: callboard]
    #[arg(long, value_name = "NAME", value_parser = label, help_heading = names::HEADING)]
    helm_namespace: Option<String>,
    /// Name of the Helm release, or the chart's fullnameOverride [default: callboard]
    #[arg(long, value_name = "NAME", value_parser = label, help_heading = names::HEADING)]
    helm_release: Option<String>,
}

impl Release {
    pub(super) fn is_given(&self) -> bool {
        self.helm_namespace.is_some() || self.helm_release.is_some()
    }

    fn namespace(&self) -> &str {
        self.helm_namespace.as_deref().unwrap_or(DEFAULT_NAME)
    }

    fn name(&self) -> &str {
        self.helm_release.as_deref().unwrap_or(DEFAULT_NAME)
    }

    /// Every name under which a pod finds the two Services of the API, or a single server.
    fn names(&self) -> Names {
        let namespace = self.namespace();
        let name = self.name();

        let mut dns = Vec::new();
        for service in [name.to_owned(), format!("{name}-server")] {
            dns.push(service.clone());
            dns.push(format!("{service}.{namespace}"));
            dns.push(format!("{service}.{namespace}.svc"));
            dns.push(format!("{service}.{namespace}.svc.cluster.local"));
        }
        dns.push(format!("*.{name}-server.{namespace}.svc"));
        dns.push(format!("*.{name}-server.{namespace}.svc.cluster.local"));
        Names {
            dns,
            addresses: Vec::new(),
        }
    }
}

/// Puts a new certificate, which all servers share, into a manifest, and returns its text.
fn with_certificate(
    mut secret: Value,
    names: &Names,
    datacenter: &str,
    days: u32,
    ca: &Issued,
) -> Result<String, Failure> {
    let issued = issue(
        &Node {
            name: "callboard".to_owned(),
            address: LOCAL,
        },
        names,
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

/// Creates the directory of a new cluster on Kubernetes, with its CA, its tokens and the manifest
/// of the servers' Secret, and prints the next steps. The servers' certificate has the names of the
/// Helm `release`, and the `added` ones.
pub(super) fn create(
    datacenter: &str,
    days: u32,
    release: &Release,
    added: Names,
    folder: &Path,
) -> CommandResult {
    let hint = "name a new directory; the keys of a cluster are never overwritten";
    directory::check_absent(folder).map_err(|failure| failure.hint(hint))?;

    // All servers share one Secret, and so one certificate.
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

    let mut names = release.names();
    names.add(added);
    let mut files = common(&ca, &management, dns, &urls([LOCAL].into_iter()), "", "");
    files.push((names::FILE.to_owned(), names.text()));
    files.push((
        SECRET.to_owned(),
        with_certificate(secret, &names, datacenter, days, &ca)?,
    ));
    directory::write(folder, &files)?;

    print_line(format!(
        "\
Created {folder}, readable only by you. Keep {CA_KEY} and management.token like a root password.
1. Install the servers:
     kubectl create namespace {namespace}
     kubectl -n {namespace} apply --server-side -f {folder}/{SECRET}
     helm -n {namespace} install {name} control/packaging/chart --wait
2. While `kubectl -n {namespace} port-forward service/{name} 8501` runs, in {folder}:
     . ./env.sh
     sh finish.sh",
        folder = folder.display(),
        namespace = release.namespace(),
        name = release.name(),
    ))?;
    Ok(0)
}

/// Renews the servers' certificate in the manifest of their Kubernetes Secret. It keeps its names,
/// and gets the `added` ones, and those of the Helm `release` if flags name one.
pub(super) fn renew(days: u32, release: &Release, added: Names, folder: &Path) -> CommandResult {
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

    // A stored directory may lack the file with the names.
    let mut names = Names::read(folder)?.unwrap_or_else(|| release.names());
    if release.is_given() {
        names.add(release.names());
    }
    names.add(added);

    let text = with_certificate(
        secret,
        &names,
        settings["datacenter"].as_str().ok_or_else(damaged)?,
        days,
        &ca,
    )?;

    names.save(folder)?;
    let unwritable =
        |error| Failure::caused_by(Kind::Failed, format!("writing {}", path.display()), &error);
    private_files::replace(&path, text.as_bytes()).map_err(unwritable)?;
    print_line(format!(
        "Renewed {} for {days} days. Apply it, and restart the StatefulSet",
        path.display()
    ))
    .map(|()| 0)
}
