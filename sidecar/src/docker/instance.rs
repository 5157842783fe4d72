//! Derives the instances that the containers of a host ask for. Names and IDs are Registrator's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use callboard_proto::api::valid::validate_meta;
use callboard_proto::definition::CheckDefinition;
use callboard_proto::instance::{STARTED_META, UDP_META};
use callboard_proto::name::ServiceName;
use tokio::time::Instant;

use super::address::{Address, Addressing, Port};
use super::check;
use super::container::{Condition, Container};
use super::follow::{Host, Known};
use super::labels::{Keys, Label, Labels, MetaSource, ask_for_registration};

/// One labelled port of a container.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Instance {
    pub(super) id: String,
    pub(super) service: String,
    /// The name of the container.
    pub(super) container: String,
    pub(super) address: Address,
    pub(super) tags: Vec<String>,
    pub(super) meta: BTreeMap<String, String>,
    /// The variables that are kept out of the metadata.
    pub(super) withheld: Vec<String>,
    pub(super) check: Option<CheckDefinition>,
}

/// How the containers of a host become instances.
pub(super) struct Settings {
    pub(super) host_name: String,
    pub(super) addressing: Addressing,
    pub(super) meta_from: MetaSource,
}

/// What the containers of a host ask for.
#[derive(Default)]
pub(super) struct Wanted {
    /// By their IDs.
    pub(super) instances: BTreeMap<String, (Instance, Condition)>,
    /// The name of a container, and why it or one of its ports is not registered.
    pub(super) refused: BTreeSet<(String, String)>,
    /// Whether no other container runs.
    pub(super) is_complete: bool,
}

impl Wanted {
    pub(super) fn on(host: &Host, settings: &Settings, now: Instant) -> Wanted {
        // Of two containers with one ID, the one that already serves keeps it.
        let mut containers: Vec<_> = host.containers.iter().collect();
        containers.sort_by_key(|(_, known)| known.container.state.started_at);

        let mut wanted = Wanted {
            is_complete: host.is_complete,
            ..Wanted::default()
        };
        for (id, Known { container, expires }) in containers {
            let mut condition = container.condition(host.signals.get(id));
            if now >= *expires && condition != Condition::Stopping {
                condition = Condition::Unfit(
                    "the Docker engine has not confirmed within the TTL that the container runs",
                );
            }

            for instance in instances(container, settings) {
                let added = instance.and_then(|instance| wanted.add(instance, condition));

                // A container that ends loses its addresses first.
                if let Err(reason) = added
                    && condition != Condition::Stopping
                {
                    wanted.refused.insert((container.name().to_owned(), reason));
                }
            }
        }
        wanted
    }

    fn add(&mut self, instance: Instance, condition: Condition) -> Result<(), String> {
        if let Some((first, _)) = self.instances.get(&instance.id) {
            return Err(format!(
                "the ID {} is ambiguous: {} has it too",
                first.id, first.container
            ));
        }
        self.instances
            .insert(instance.id.clone(), (instance, condition));
        Ok(())
    }
}

/// Returns an instance for each labelled port, or the reason against it.
fn instances(container: &Container, settings: &Settings) -> Vec<Result<Instance, String>> {
    let addressing = &settings.addressing;
    let labels = match Labels::of(container) {
        _ if container.is_one_off() => return Vec::new(),
        Ok(labels) => labels,
        Err(reason) => return vec![Err(reason)],
    };

    // A label may name a port that the image does not declare.
    let mut ports = addressing.ports(container);
    let mut labelled = BTreeSet::new();
    for (&number, _) in labels
        .by_port
        .iter()
        .filter(|(_, keys)| ask_for_registration(keys))
    {
        labelled.insert(number);
        if ports.iter().all(|port| port.number != number) {
            ports.insert(Port {
                number,
                is_udp: false,
            });
        }
    }

    // Beside the labels of a port, general ones without a name are only its defaults.
    let means_all = ask_for_registration(&labels.general)
        && (labelled.is_empty() || labels.general.contains_key("name"));
    if means_all && ports.is_empty() && !is_ignored(&labels.general) {
        let reason = match addressing {
            Addressing::Published(_) => "it publishes no port",
            Addressing::Network(_) => "it exposes no port; name one, as in SERVICE_80_NAME",
        };
        return vec![Err(reason.to_owned())];
    }

    let source = Source {
        container,
        settings,
        has_several_ports: ports.len() > 1,
    };
    ports
        .into_iter()
        .filter(|port| means_all || labelled.contains(&port.number))
        .map(|port| (port, labels.for_port(port.number)))
        .filter(|(_, keys)| !is_ignored(keys))
        .map(|(port, keys)| source.instance(port, keys))
        .collect()
}

fn is_ignored(keys: &Keys<'_>) -> bool {
    keys.get("ignore").is_some_and(Label::is_on)
}

/// What the instances of one container have in common.
struct Source<'a> {
    container: &'a Container,
    settings: &'a Settings,
    has_several_ports: bool,
}

impl Source<'_> {
    fn instance(&self, port: Port, mut keys: Keys<'_>) -> Result<Instance, String> {
        let container = self.container;
        let Settings {
            host_name,
            addressing,
            meta_from,
        } = self.settings;
        let address = addressing.for_callers(container, port)?;
        let target = addressing.for_checks(container, port)?;
        let needs_check = !container.has_health_check() && !port.is_udp;
        let check = check::take(&mut keys, &target, needs_check)?;

        let service = self.service(port, keys.remove("name"))?;
        let mut id = format!("{host_name}:{}:{}", container.name(), port.number);
        let mut tags = keys
            .remove("tags")
            .map(|tags| tags.items())
            .unwrap_or_default();
        if port.is_udp {
            id.push_str(":udp");
            tags.push("udp".to_owned());
        }
        if let Some(given) = keys.remove("id") {
            given.value.clone_into(&mut id);
        }

        // The remaining keys are metadata.
        keys.remove("ignore");
        let secrets = keys.extract_if(.., |key, label| label.is_withheld(key, *meta_from));
        let withheld = secrets.map(|(_, label)| label.name.to_owned()).collect();
        let mut meta: BTreeMap<_, _> = keys
            .into_iter()
            .map(|(key, label)| (key, label.value.to_owned()))
            .collect();
        validate_meta("metadata", &meta).map_err(|error| error.0)?;

        if port.is_udp {
            meta.insert(UDP_META.to_owned(), "true".to_owned());
        }

        // Slow start counts from the start of the container, not from that of this process.
        let started = container.state.started_at.duration_since(UNIX_EPOCH);
        meta.insert(
            STARTED_META.to_owned(),
            started.unwrap_or_default().as_secs().to_string(),
        );

        Ok(Instance {
            id,
            service,
            container: container.name().to_owned(),
            address,
            tags,
            meta,
            withheld,
            check,
        })
    }

    fn service(&self, port: Port, label: Option<Label<'_>>) -> Result<String, String> {
        let name = label.map_or(self.container.image_name(), |label| label.value);
        ServiceName::parse(name).map_err(|error| format!("the name of the service: {error}"))?;

        let is_shared = self.has_several_ports && !label.is_some_and(|label| label.is_for_port);
        Ok(if is_shared {
            format!("{name}-{}", port.number)
        } else {
            name.to_owned()
        })
    }
}
