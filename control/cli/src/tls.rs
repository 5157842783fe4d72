//! `callboard tls`: creates a CA and certificates for agents, in files with the names that Consul
//! uses.
//!
//! Existing files are never overwritten. Private keys are readable by their owner only.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use callboard_common::tls::issue::{
    AuthorityOptions, CertificateOptions, Issued, Role, authority, certificate,
};
use clap::{Args, Subcommand};
use time::OffsetDateTime;

use crate::error::{CommandResult, Failure, Kind};
use crate::output::print_line;

/// The maximum number of numbered certificates of one kind in a directory.
const NUMBER_MAX: u32 = 10_000;

/// Create a CA and certificates for agents
#[derive(Debug, Subcommand)]
pub(crate) enum Tls {
    /// Manage the CA
    #[command(subcommand)]
    Ca(Ca),
    /// Manage certificates
    #[command(subcommand)]
    Cert(Cert),
}

/// Manage the CA
#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    /// Create a CA: two files in the current directory
    Create(CaCreate),
}

/// Manage certificates
#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    /// Create a certificate: two files in the current directory
    Create(Box<CertCreate>),
}

/// Create a CA
#[derive(Debug, Args)]
pub(crate) struct CaCreate {
    /// DNS domain
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Lifetime in days
    #[arg(long, default_value_t = 1825, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Common name of the CA
    #[arg(long = "common-name", default_value = "Callboard Agent CA")]
    common_name: String,
    /// Restrict the CA to the domain and localhost
    #[arg(
        long = "name-constraint",
        default_value_t = false,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    name_constraint: bool,
    /// Allow this domain too, with -name-constraint; may be repeated
    #[arg(long = "additional-name-constraint")]
    additional_name_constraint: Vec<String>,
}

/// Create a certificate
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("role").required(true).args(["server", "client", "cli"]))]
pub(crate) struct CertCreate {
    /// Create a certificate for a server
    #[arg(long)]
    server: bool,
    /// Create a certificate for a client agent
    #[arg(long)]
    client: bool,
    /// Create a certificate for a user of the command line
    #[arg(long)]
    cli: bool,
    /// Certificate of the CA [default: <domain>-agent-ca.pem]
    #[arg(long)]
    ca: Option<PathBuf>,
    /// Private key of the CA [default: <domain>-agent-ca-key.pem]
    #[arg(long)]
    key: Option<PathBuf>,
    /// Lifetime in days
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Datacenter
    #[arg(long, default_value = "dc1")]
    dc: String,
    /// DNS domain
    #[arg(long, default_value = "consul")]
    domain: String,
    /// Node name, for a certificate that only this server uses
    #[arg(long, conflicts_with_all = ["client", "cli"])]
    node: Option<String>,
    /// Additional DNS name; may be repeated
    #[arg(long = "additional-dnsname")]
    additional_dnsname: Vec<String>,
    /// Additional IP address; may be repeated
    #[arg(long = "additional-ipaddress")]
    additional_ipaddress: Vec<IpAddr>,
    /// URL of the CA's revocation list, to store in the certificate
    #[arg(long = "crl-url", value_name = "URL")]
    crl_url: Option<String>,
}

/// Why no certificate was created.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("reading {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("writing {path}; existing files are never overwritten")]
    Write {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("signing the certificate")]
    Sign(#[from] rcgen::Error),
    #[error(
        "this directory already has {NUMBER_MAX} certificates of this kind; use another directory"
    )]
    Full,
}

pub(crate) fn run(command: &Tls) -> CommandResult {
    let now = OffsetDateTime::now_utc();
    let folder = Path::new("");
    let made = match command {
        Tls::Ca(Ca::Create(options)) => create_ca(folder, options, now),
        Tls::Cert(Cert::Create(options)) => create_cert(folder, options, now),
    };
    let lines = made
        .map_err(|error| Failure::caused_by(Kind::Failed, "no certificate was created", &error))?;
    for line in lines {
        print_line(line)?;
    }
    Ok(0)
}

fn create_ca(folder: &Path, options: &CaCreate, now: OffsetDateTime) -> Result<Vec<String>, Error> {
    let constrained = options.name_constraint || !options.additional_name_constraint.is_empty();
    let own = constrained.then(|| [options.domain.clone(), "localhost".to_owned()]);
    let names = own
        .into_iter()
        .flatten()
        .chain(options.additional_name_constraint.iter().cloned())
        .collect();
    let issued = authority(
        &AuthorityOptions {
            common_name: options.common_name.clone(),
            days: options.days,
            names,
        },
        now,
    )?;
    write(folder, &format!("{}-agent-ca", options.domain), &issued)
}

/// Signs a certificate with the CA's files, and saves it under the first free number. Returns the
/// lines to print.
fn create_cert(
    folder: &Path,
    options: &CertCreate,
    now: OffsetDateTime,
) -> Result<Vec<String>, Error> {
    let default = |end: &str| folder.join(format!("{}-agent-ca{end}.pem", options.domain));
    let ca = options.ca.clone().unwrap_or_else(|| default(""));
    let key = options.key.clone().unwrap_or_else(|| default("-key"));
    let read = |path: &PathBuf| {
        std::fs::read_to_string(path).map_err(|source| Error::Read {
            path: path.clone(),
            source,
        })
    };
    let by = Issued {
        certificate: read(&ca)?,
        key: read(&key)?,
    };

    let role = match (options.server, options.client) {
        (true, _) => Role::Server,
        (_, true) => Role::Client,
        _ => Role::Cli,
    };
    let issued = certificate(
        &CertificateOptions {
            role,
            datacenter: options.dc.clone(),
            domain: options.domain.clone(),
            node: options.node.clone(),
            names: options.additional_dnsname.clone(),
            addresses: options.additional_ipaddress.clone(),
            days: options.days,
            revocation_list: options.crl_url.clone(),
        },
        &by,
        now,
    )?;

    let mut lines = vec![format!("==> Using {} and {}", ca.display(), key.display())];
    let stem_of = |number| {
        format!(
            "{}-{}-{}-{number}",
            options.dc,
            role.as_str(),
            options.domain
        )
    };
    let is_free = |stem: &String| {
        !folder.join(format!("{stem}.pem")).exists()
            && !folder.join(format!("{stem}-key.pem")).exists()
    };
    let stem = (0..NUMBER_MAX)
        .map(stem_of)
        .find(is_free)
        .ok_or(Error::Full)?;
    lines.extend(write(folder, &stem, &issued)?);
    Ok(lines)
}

/// Saves a certificate and its key as new files named after `stem`, and returns the lines to print.
/// The key is written first, so that an existing certificate always has its key.
fn write(folder: &Path, stem: &str, issued: &Issued) -> Result<Vec<String>, Error> {
    // An existing certificate is refused before the key is written. Otherwise the new key would be
    // left beside the certificate of another key.
    let certificate = folder.join(format!("{stem}.pem"));
    if certificate.exists() {
        let source = io::Error::from(io::ErrorKind::AlreadyExists);
        return Err(Error::Write {
            path: certificate,
            source,
        });
    }

    let key = save(folder, &format!("{stem}-key.pem"), &issued.key, 0o600)?;
    Ok(vec![
        save(folder, &format!("{stem}.pem"), &issued.certificate, 0o644)?,
        key,
    ])
}

/// Creates a file that must not exist yet, and returns the line to print.
fn save(folder: &Path, name: &str, content: &str, mode: u32) -> Result<String, Error> {
    let path = folder.join(name);
    let written = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&path)
        .and_then(|mut file| {
            file.write_all(content.as_bytes())?;
            file.sync_all()
        });
    written
        .map(|()| format!("==> Saved {name}"))
        .map_err(|source| Error::Write { path, source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        command: Tls,
    }

    fn make(folder: &Path, line: &str) -> Result<Vec<String>, Error> {
        let parsed = Line::try_parse_from(std::iter::once("tls").chain(line.split(' '))).unwrap();
        match parsed.command {
            Tls::Ca(Ca::Create(options)) => create_ca(folder, &options, OffsetDateTime::now_utc()),
            Tls::Cert(Cert::Create(options)) => {
                create_cert(folder, &options, OffsetDateTime::now_utc())
            }
        }
    }

    #[test]
    fn files_have_consuls_names_and_numbers() {
        let folder = tempfile::tempdir().unwrap();
        let lines = make(folder.path(), "ca create").unwrap();
        assert_eq!(
            lines,
            [
                "==> Saved consul-agent-ca.pem",
                "==> Saved consul-agent-ca-key.pem"
            ]
        );
        let lines = make(folder.path(), "cert create --server").unwrap();
        assert_eq!(
            lines[1..],
            [
                "==> Saved dc1-server-consul-0.pem",
                "==> Saved dc1-server-consul-0-key.pem"
            ]
        );
        let lines = make(
            folder.path(),
            "cert create --server --node n1 --additional-ipaddress 10.0.0.1",
        )
        .unwrap();
        assert_eq!(lines[1], "==> Saved dc1-server-consul-1.pem");
        let lines = make(folder.path(), "cert create --cli --dc east").unwrap();
        assert_eq!(lines[1], "==> Saved east-cli-consul-0.pem");
        let key = folder.path().join("dc1-server-consul-0-key.pem");
        assert_eq!(
            std::fs::metadata(key).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }

    #[test]
    fn existing_files_are_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        make(folder.path(), "ca create --name-constraint").unwrap();
        let before = std::fs::read(folder.path().join("consul-agent-ca-key.pem")).unwrap();
        let error = make(folder.path(), "ca create").unwrap_err().to_string();
        assert!(
            error.contains("existing files are never overwritten"),
            "{error}"
        );
        assert_eq!(
            std::fs::read(folder.path().join("consul-agent-ca-key.pem")).unwrap(),
            before
        );
        assert!(
            make(folder.path(), "cert create --client --domain other").is_err(),
            "there is no such authority"
        );
    }

    #[test]
    fn a_certificate_needs_exactly_one_role() {
        assert!(Line::try_parse_from(["tls", "cert", "create"]).is_err());
        assert!(Line::try_parse_from(["tls", "cert", "create", "--client", "--server"]).is_err());
    }
}
