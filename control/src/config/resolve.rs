//! Merges the sources in their order of precedence and validates the result.
//!
//! Pure except for reading files: the host and the environment are arguments.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use callboard_cluster::join_command::command_line;
use callboard_common::entry_choices::unknown_choices;
use callboard_proto::api::session::{TTL_MAX, TTL_MIN};
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::definition::OUTPUT_MAX;
use callboard_proto::duration::GoDuration;
use callboard_proto::{NodeName, api};

use super::adjust;
use super::auto_encrypt::AutoEncryptSettings;
use super::environment::Environment;
use super::error::{ConfigError, Origin, invalid};
use super::file::FileConfig;
use super::host::Host;
use super::settings::Config;
use super::sources::{Format, MergedSources, Sources};
use super::{
    AgentFlags, ClusterSettings, ConnectSettings, HttpSettings, LimitSettings, LogSettings,
    NetSettings, QuerySettings, TelemetrySettings, TlsSettings,
};

/// Reads all sources, lowest precedence first.
pub(super) fn gather(
    flags: &AgentFlags,
    environment: &Environment,
) -> Result<Sources, ConfigError> {
    let format = flags
        .config_format
        .as_deref()
        .map(Format::parse)
        .transpose()?;

    // Lists add up, so what a flag names again must not be read twice.
    let named = [flags.config_file.as_slice(), &flags.config_dir].concat();
    let mut sources = Sources::default();
    match &environment.config_dir {
        Some(path) if named.contains(path) => {}
        Some(path) if path.is_dir() => sources.folder(path, format, &named)?,
        other => sources.paths(other.as_slice(), format)?,
    }
    sources.paths(&named, format)?;
    if let Some(text) = &environment.local_config {
        sources.text(Origin::Given("CONSUL_LOCAL_CONFIG"), text, Format::Hcl)?;
    }
    for text in &flags.hcl {
        sources.text(Origin::Given("-hcl"), text, Format::Hcl)?;
    }

    sources.tree(Origin::Given("the environment"), environment.tree())?;
    sources.tree(Origin::Given("the command line"), flags.tree()?)?;

    if let Some(image) = environment.image.as_ref().filter(|_| !flags.is_dev()) {
        let of_variable = environment.data_dir.as_deref().map(Path::new);
        let explicit = flags.data_dir.as_deref().or(of_variable);
        let of_file = sources.data_dir();
        let chosen = image.data_dir(explicit, of_file.as_deref(), &mut sources.warnings);
        sources.tree(
            Origin::Given("the image"),
            serde_json::json!({"data_dir": chosen}),
        )?;
    }

    if environment.privileged_ports {
        let reason = "the operating system grants the right to use low ports";
        sources
            .unneeded
            .insert("CONSUL_ALLOW_PRIVILEGED_PORTS".to_owned(), reason);
    }
    Ok(sources)
}

/// Validates the merged settings and applies defaults.
pub(super) fn resolve(
    flags: &AgentFlags,
    sources: Sources,
    host: &Host,
) -> Result<Config, ConfigError> {
    let dev = flags.is_dev();
    let MergedSources {
        mut file,
        unneeded,
        mut definitions,
        mut warnings,
    } = sources.finish()?;
    if flags.single {
        super::single::complete(&mut file)?;
    }

    // Values that Consul accepts and this node cannot use are replaced first, with a warning, so
    // that the validation below does not refuse them.
    let watches = super::watches::resolve(&file.watches, &mut warnings);
    check_join_commands(&file)?;
    warnings.extend(without_cloud_join(&mut file)?);
    warnings.extend(definitions.drop_replaced());
    adjust::adjust(&mut file, host, &mut warnings);

    let mut tls = TlsSettings::resolve(&file)?;
    let auto_encrypt = AutoEncryptSettings::resolve(&file, &tls, dev, &mut warnings);
    if auto_encrypt.requests {
        // The request for a certificate carries the agent's token, so it must go only to a verified
        // server.
        tls.internal_rpc.verify_outgoing = true;
    } else {
        warnings.extend(TlsSettings::without_certificate(&mut file));
    }

    let connect = ConnectSettings::resolve(&file)?;
    warnings.extend(connect.warning());
    let data_dir = unless_empty(file.data_dir.clone());
    if data_dir.is_none() && !dev {
        return Err(ConfigError::NoDataDir);
    }
    let server_data_dir = data_dir.as_deref().filter(|_| file.server.unwrap_or(dev));
    let snapshots = super::history::schedule(&file.snapshots, server_data_dir, &mut warnings)?;

    let node_name = file.node_name.clone().or_else(|| host.name.clone());
    let node_name =
        node_name.ok_or_else(|| invalid("node_name", "the host has no name; set -node"))?;
    let datacenter = datacenter(&file)?;

    // `scripts` allows script checks from any source, `scripts_local` those of these files.
    let scripts = file.enable_script_checks.unwrap_or(false);
    let scripts_local = scripts || file.enable_local_script_checks.unwrap_or(false);
    if let Some(reason) = definitions.contradiction(scripts_local) {
        return Err(invalid("services", reason));
    }

    let domain = file.domain.clone().unwrap_or_else(|| "consul".to_owned());
    let own_names = own_names(host, &node_name, &domain, file.alt_domain.as_deref());
    let notes = sort_ignored_keys(&unneeded, &mut warnings);
    let names_address = super::node_ports::names_address(&file);

    let mut config = Config {
        dev,
        node_name: NodeName::parse(&node_name)
            .map_err(|error| invalid("node_name", error.to_string()))?,
        node_id: node_id(file.node_id.as_deref())?,
        node_meta: node_meta(&file.node_meta)?,
        datacenter,
        domain: domain.trim_matches('.').to_lowercase(),
        alt_domain: file
            .alt_domain
            .as_ref()
            .map(|domain| domain.trim_matches('.').to_lowercase())
            .filter(|domain| !domain.is_empty()),
        net: NetSettings::resolve(&file, dev, host, &mut warnings)?,
        data_dir,
        pid_file: unless_empty(file.pid_file.clone()),
        log: LogSettings::resolve(&file, dev, flags.as_consul, &mut warnings)?,
        recursors: adjust::recursors(&file.recursors, &mut warnings),
        recursors_at_random: recursors_at_random(&file)?,
        history: super::history::limits(&file.history)?,
        audits_heartbeats: file.audit_log.heartbeats.unwrap_or(false),
        audit_log: super::history::audit_log(&file.audit_log, &mut warnings),
        snapshots,
        queries: QuerySettings::resolve(&file)?,
        scripts,
        scripts_local,
        remote_exec: !file.disable_remote_exec.unwrap_or(true),
        check_update_interval: file
            .check_update_interval
            .map_or(Duration::from_secs(300), GoDuration::to_std),
        check_output_max: check_output_max(&file)?,
        session_ttl_min: session_ttl_min(&file)?,
        definitions,
        watches,
        cluster: ClusterSettings::resolve(&file, dev)?,
        tls,
        auto_encrypt,
        connect,
        limits: LimitSettings::resolve(&file)?,
        http: HttpSettings::resolve(&file, &own_names)?,
        console: file.ui_config.enabled.or(file.ui).unwrap_or(true),
        auto_reload: file.auto_reload_config.unwrap_or(false),
        acl: file.acl.resolve(dev)?,
        telemetry: TelemetrySettings::resolve(file.telemetry, host.name.clone()),
        config_entries: entries(&file.config_entries.bootstrap, &mut warnings)?,
        dns: file.dns_config,
        notes,
        warnings,
    };

    config.verify_callers_of_client_agent();
    if !names_address {
        config.keep_single_server_local();
    }
    Ok(config)
}

/// Adds a warning for each ignored key on which an installation may depend, and returns a note
/// for each other one.
fn sort_ignored_keys(ignored: &super::schema::Unneeded, warnings: &mut Vec<String>) -> Vec<String> {
    let mut notes = Vec::new();
    for (key, reason) in ignored {
        if adjust::is_unsupported(key) {
            warnings.push(format!(
                "{key} is not supported and has no effect: {reason}"
            ));
        } else {
            notes.push(format!("{key}: {reason}"));
        }
    }
    notes
}

/// Returns the name of this datacenter in lower case, and validates that of the primary too.
fn datacenter(file: &FileConfig) -> Result<String, ConfigError> {
    let datacenter = file.datacenter.as_deref().unwrap_or("dc1").to_lowercase();
    if datacenter.is_empty() || !is_plain_name(&datacenter) {
        return Err(invalid(
            "datacenter",
            format!("{datacenter:?} must consist of letters, digits, - and _"),
        ));
    }

    if let Some(primary) = &file.primary_datacenter
        && !is_plain_name(primary)
    {
        return Err(invalid(
            "primary_datacenter",
            format!("{primary:?} must consist of letters, digits, - and _"),
        ));
    }
    Ok(datacenter)
}

fn unless_empty(path: Option<PathBuf>) -> Option<PathBuf> {
    path.filter(|path| !path.as_os_str().is_empty())
}

fn is_plain_name(name: &str) -> bool {
    name.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
}

/// Returns the host names by which a request may address this node.
fn own_names(host: &Host, node_name: &str, domain: &str, alt_domain: Option<&str>) -> Vec<String> {
    let domains = [domain]
        .into_iter()
        .chain(alt_domain)
        .map(|domain| domain.trim_matches('.'))
        .filter(|domain| !domain.is_empty());

    host.names()
        .chain([node_name.to_owned()])
        .chain(domains.map(|domain| format!("*.{domain}")))
        .collect()
}

fn recursors_at_random(file: &FileConfig) -> Result<bool, ConfigError> {
    match file.dns_config.recursor_strategy.as_deref() {
        None | Some("sequential" | "") => Ok(false),
        Some("random") => Ok(true),
        Some(other) => {
            let reason = format!("{other:?} is invalid; accepted: sequential, random");
            Err(invalid("dns_config.recursor_strategy", reason))
        }
    }
}

fn check_output_max(file: &FileConfig) -> Result<usize, ConfigError> {
    if file.discard_check_output == Some(true) {
        return Ok(0);
    }
    let Some(size) = file.check_output_max_size else {
        return Ok(OUTPUT_MAX);
    };

    match usize::try_from(size) {
        Ok(size @ 1..=OUTPUT_MAX) => Ok(size),
        _ => {
            let reason = format!("is {size}; accepted: 1 to {OUTPUT_MAX} bytes");
            Err(invalid("check_output_max_size", reason))
        }
    }
}

fn session_ttl_min(file: &FileConfig) -> Result<Duration, ConfigError> {
    match file.session_ttl_min.unwrap_or_default().to_std() {
        Duration::ZERO => Ok(TTL_MIN),
        min if min <= TTL_MAX => Ok(min),
        _ => Err(invalid("session_ttl_min", "must be at most 24h")),
    }
}

/// Refuses entries `exec=…` that could never give an address.
fn check_join_commands(file: &FileConfig) -> Result<(), ConfigError> {
    let is_command = |entry: &String| command_line(entry).is_some();
    if file.start_join.iter().any(is_command) {
        return Err(invalid("start_join", "exec= is accepted in retry_join"));
    }

    for (key, entries) in [
        ("retry_join", &file.retry_join),
        ("retry_join_wan", &file.retry_join_wan),
        ("start_join_wan", &file.start_join_wan),
    ] {
        if entries.iter().any(|entry| command_line(entry) == Some("")) {
            return Err(invalid(key, "exec= needs a command"));
        }
    }
    Ok(())
}

/// Removes the join addresses that a cloud provider would have to be asked for, and returns a
/// warning for each. Fails if that leaves the node no way into a cluster.
fn without_cloud_join(file: &mut FileConfig) -> Result<Vec<String>, ConfigError> {
    let mut warnings = Vec::new();
    for (key, addresses) in [
        ("start_join", &mut file.start_join),
        ("retry_join", &mut file.retry_join),
    ] {
        addresses.retain(|address| {
            // A command may be a cloud's client, with the same words as its arguments.
            if command_line(address).is_some() {
                return true;
            }

            // The warning names only the provider, because the other fields may be secrets.
            let provider = address
                .split_whitespace()
                .find(|word| word.starts_with("provider="));
            if let Some(provider) = provider {
                warnings.push(format!(
                    "{key}: cloud auto-join ({provider}) is not available; use addresses, a DNS \
                     name or exec=COMMAND"
                ));
            }
            provider.is_none()
        });
    }

    // Without any address left, a node that does not start a cluster would wait for ever.
    let is_first = file.bootstrap == Some(true) || file.bootstrap_expect == Some(1);
    match warnings.first() {
        Some(warning) if file.start_join.is_empty() && file.retry_join.is_empty() && !is_first => {
            // The first warning becomes the error. It begins with its key, as written above.
            let (key, reason) = warning.split_once(": ").unwrap_or(("retry_join", warning));
            Err(invalid(key, format!("{reason}. No other address is given")))
        }
        _ => Ok(warnings),
    }
}

fn node_id(text: Option<&str>) -> Result<Option<String>, ConfigError> {
    match text {
        None | Some("") => Ok(None),
        Some(text) => match uuid::Uuid::parse_str(text) {
            Ok(id) => Ok(Some(id.to_string())),
            Err(_) => Err(invalid("node_id", format!("{text:?} is not a UUID"))),
        },
    }
}

fn node_meta(pairs: &BTreeMap<String, String>) -> Result<callboard_proto::text::Meta, ConfigError> {
    api::valid::validate_meta("Node Meta", pairs).map_err(|error| invalid("node_meta", error.0))
}

/// The config entries that are created in a new cluster.
fn entries(
    given: &[serde_json::Value],
    warnings: &mut Vec<String>,
) -> Result<Vec<ConfigEntry>, ConfigError> {
    let mut entries = Vec::new();
    for (place, value) in given.iter().enumerate() {
        let key = format!("config_entries.bootstrap[{place}]");
        let entry = ConfigEntry::parse(value.to_string().as_bytes());
        let entry = entry.map_err(|error| invalid(&key, error.to_string()))?;

        let unknown = unknown_choices(&entry).into_iter();
        warnings.extend(unknown.map(|sentence| format!("{key}: {sentence}")));
        entries.push(entry);
    }
    Ok(entries)
}
