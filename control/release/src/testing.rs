//! A service with releases in a registry, without a cluster.

use callboard::call::route::CallView;
use callboard::http::{HeaderMap, Method};
use callboard::internal::route::{Entries, compile};
use callboard_node::catalog::service_entry;
use callboard_proto::api::check::NewCheck;
use callboard_proto::api::health::ServiceEntry;
use callboard_proto::check::CheckOwner;
use callboard_proto::config_entry::ConfigEntry;
use callboard_proto::text::Text;
use callboard_proto::{
    Check, CheckId, CheckStatus, Index, Instance, InstanceId, Node, NodeName, ServiceName,
};
use callboard_registry::{
    CHAIN_KINDS, ChangedTopics, Command, NodeUpdate, Outcome, Registration, Registry,
    ReleaseCommand,
};
use serde_json::Value;

use crate::changed_routes::ChangedRoutes;
use crate::fleet::Fleet;
use crate::plan::ReleasePlan;
use crate::release::{Release, following};
use crate::request::{Action, act, completed};

/// The service `web`, with one instance on each node.
#[derive(Default)]
pub(crate) struct Web(pub(crate) Registry);

pub(crate) fn plan(version: &str) -> ReleasePlan {
    ReleasePlan {
        version: version.into(),
        steps: vec![10, 50],
        ..ReleasePlan::default()
    }
}

pub(crate) fn start(plan: ReleasePlan) -> Action {
    Action::Start(plan, ChangedRoutes::default())
}

pub(crate) fn name() -> ServiceName {
    ServiceName::parse("web").unwrap()
}

/// Registers an instance with one check. Its version is also its tag.
pub(crate) fn registration(node: &str, version: &str, status: CheckStatus) -> Command {
    let node = NodeName::parse(node).unwrap();
    let instance = Instance {
        id: InstanceId::parse("web").unwrap(),
        service: name(),
        tags: [Text::from(version)].into_iter().collect(),
        meta: [("version", Text::from(version))].into_iter().collect(),
        ..Instance::default()
    };
    let check = Check {
        node: node.clone(),
        id: CheckId::parse("alive").unwrap(),
        name: "alive".into(),
        status,
        notes: Text::default(),
        output: Text::default(),
        instance: instance.id.clone(),
        service: name(),
        service_tags: Default::default(),
        kind: Text::default(),
        definition: None,
        shown_definition: Text::default(),
        owner: CheckOwner::Catalog,
        created: Index::ZERO,
        modified: Index::ZERO,
    };
    Command::Register(Box::new(Registration {
        node: Node {
            name: node,
            ..Node::default()
        },
        node_update: NodeUpdate::Put,
        instance: Some(instance.into()),
        checks: vec![
            NewCheck {
                check,
                status_given: true,
            }
            .into(),
        ],
        checks_replace: true,
    }))
}

/// Writes the entry `service-KIND` of the service.
pub(crate) fn configuration(kind: &str, mut entry: Value) -> Command {
    entry["Kind"] = format!("service-{kind}").into();
    entry["Name"] = "web".into();
    let entry = ConfigEntry::parse(entry.to_string().as_bytes()).unwrap();
    Command::ConfigSet {
        body: serde_json::to_string(&entry).unwrap().into(),
        cas: None,
    }
}

impl Web {
    /// With one instance of each version, on a node of that name.
    pub(crate) fn with(versions: &[&str]) -> Self {
        let mut web = Self::default();
        for version in versions {
            web.deploy(version, version);
        }
        web
    }

    pub(crate) fn apply(&mut self, command: Command) {
        let outcome = self.0.apply(command, &mut ChangedTopics::default());
        assert!(
            !matches!(outcome, Outcome::Refused(_) | Outcome::ConditionMet(false)),
            "{outcome:?}"
        );
    }

    pub(crate) fn deploy(&mut self, node: &str, version: &str) {
        self.apply(registration(node, version, CheckStatus::Passing));
    }

    pub(crate) fn remove(&mut self, node: &str) {
        let node = NodeName::parse(node).unwrap();
        self.apply(Command::DeregisterNode { node });
    }

    pub(crate) fn release(&self) -> Release {
        Release::clone(self.0.release("web").unwrap())
    }

    /// The command by which the leader would write a release.
    pub(crate) fn command(&self, release: Release) -> Command {
        let last = self.0.release("web").map(|last| &**last);
        Command::Release(ReleaseCommand::Put(following(last, release, 1).into()))
    }

    pub(crate) fn write(&mut self, release: Release) {
        self.apply(self.command(release));
    }

    pub(crate) fn act(&mut self, action: Action) -> Result<(), String> {
        let release = act(&self.0, "web", None, action).map_err(|error| error.to_string())?;
        if let Some(release) = release {
            self.write(release);
        }
        Ok(())
    }

    pub(crate) fn step_to(&mut self, percent: u8) {
        self.write(Release {
            percent,
            ..self.release()
        });
    }

    /// Takes the leader's turn after a promotion, and returns whether the release is in effect.
    pub(crate) fn stays_in_effect(&mut self) -> bool {
        let release = self.release();
        if let Some(completed) = completed(&release, &Fleet::read(&self.0, &release)) {
            self.write(completed);
        }
        self.release().in_effect
    }

    /// The instances that the health API and DNS offer.
    fn callable(&self) -> Vec<ServiceEntry> {
        let instances = self.0.service(&name());
        let mut entries: Vec<_> = instances
            .map(|(node, instance)| service_entry(&self.0, node, instance, &Text::default()))
            .collect();
        entries.retain(|entry| {
            let mut checks = entry.checks.iter();
            checks.all(|check| check.status != CheckStatus::Critical)
        });
        entries
    }

    /// The version of each instance that the health API and DNS offer.
    pub(crate) fn serving(&self) -> Vec<String> {
        self.callable().iter().map(version).collect()
    }

    /// Routes 100 calls as the SDK would, and returns the version that each reaches: that of the
    /// first callable instance of its target, or else of a failover target.
    pub(crate) fn called(&self) -> Vec<Option<String>> {
        let rows = CHAIN_KINDS
            .into_iter()
            .flat_map(|kind| self.0.configs_with_releases(kind));
        let entries: Entries = rows.map(|row| ConfigEntry::clone(&row.entry)).collect();
        let callable = self.callable();
        let Some(rules) = compile(&entries, "web", "dc1").unwrap() else {
            return vec![callable.first().map(version); 100];
        };

        let first_of = |position: usize| {
            let target = &rules.targets()[position];
            let is_meant = |entry: &&ServiceEntry| {
                let endpoint = callboard::internal::watch::endpoint(entry);
                let subset = target.subset.as_ref();
                &*target.service == "web" && subset.is_none_or(|subset| subset.holds(&endpoint))
            };
            callable.iter().find(is_meant).map(version)
        };
        let firsts: Vec<_> = (0..rules.targets().len()).map(first_of).collect();
        let request = CallView {
            method: &Method::GET,
            uri: &"/".parse().unwrap(),
            headers: &HeaderMap::new(),
            source: None,
        };
        let call = |turn| {
            let target = rules.choose(&request, None, turn).target;
            let failover = &rules.targets()[target].failover;
            let mut targets = std::iter::once(&target).chain(failover);
            targets.find_map(|position| firsts[*position].clone())
        };
        (0..100).map(call).collect()
    }

    /// The percentage of the SDK's calls that reach a version.
    pub(crate) fn share_of(&self, version: &str) -> usize {
        let called = self.called();
        called.iter().flatten().filter(|to| *to == version).count()
    }
}

fn version(entry: &ServiceEntry) -> String {
    entry.service.meta.get("version").unwrap().to_string()
}
