//! Says what a new description does to intentions and to live calls.

use std::collections::{BTreeMap, BTreeSet};

use callboard_common::responses::config_plan::{ConfigPlan, ConfigStep};
use callboard_diagnosis::traffic::TrafficReport;
use callboard_proto::config_entry::{Action, ConfigEntry, EntryKind, ServiceIntentions};
use callboard_proto::site::{Call, Description, changed_intentions};
use callboard_proto::spelling;
use serde::de::IgnoredAny;

use crate::client::{Api, Target};
use crate::config_entry;
use crate::error::Failure;
use crate::output::print_note;

const INTENTIONS: EntryKind = EntryKind::ServiceIntentions;

/// The calls of two descriptions, and the stored intentions.
pub(super) struct Effects<'a> {
    old: &'a Description,
    new: &'a Description,
    /// By the name of the called service, in lower case.
    stored: BTreeMap<String, ServiceIntentions>,
}

impl<'a> Effects<'a> {
    pub(super) async fn read(
        api: &Api,
        old: &'a Description,
        new: &'a Description,
    ) -> Result<Effects<'a>, Failure> {
        let target = Target::of("/v1/config/", INTENTIONS.as_str());
        let entries: Vec<ConfigEntry> = api.list("reading the intentions", target).await?;

        let mut stored = BTreeMap::new();
        for entry in entries {
            if let ConfigEntry::Intentions(entry) = entry {
                stored.insert(entry.name.to_ascii_lowercase(), *entry);
            }
        }
        Ok(Effects { old, new, stored })
    }

    /// The action of the intention for a call: `Some(None)` if it depends on the request.
    fn action(&self, call: &Call) -> Option<Option<Action>> {
        let mut sources = self.stored.get(&call.service)?.sources.iter();
        let source = sources.find(|it| it.name.eq_ignore_ascii_case(&call.caller))?;
        Some(source.action)
    }

    fn ended(&self) -> BTreeSet<Call> {
        &self.old.calls() - &self.new.calls()
    }

    /// One line for each intention that is created or deleted.
    pub(super) fn intentions_in_words(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for call in self.new.calls() {
            if self.action(&call).is_none() {
                lines.push(format!("allow {} to call {}", call.caller, call.service));
            }
        }
        for call in self.ended() {
            if self.action(&call) == Some(Some(Action::Allow)) {
                let Call { caller, service } = call;
                lines.push(format!(
                    "end the calls of {caller} to {service}, when its hosts have the change"
                ));
            }
        }
        lines
    }

    /// The warnings are advice. So if they cannot be found, that is said, and the command goes on.
    pub(super) async fn warn(&self, api: &Api) {
        for call in self.new.calls() {
            if self.action(&call) == Some(Some(Action::Deny)) {
                let Call { caller, service } = call;
                print_note(format!(
                    "warning: an intention denies the calls of {caller} to {service}; it stays"
                ));
            }
        }
        self.warn_of_variables();
        config_entry::show_effects(api, &self.eventual_plan()).await;

        let read = async {
            self.warn_of_removals(api).await?;
            self.warn_of_upstreams(api).await
        };
        if let Err(failure) = read.await {
            let reason = failure.line();
            print_note(format!(
                "note: what this does to calls is not known: {reason}"
            ));
        }
    }

    /// The deletions of intentions whose callers stay.
    fn eventual_plan(&self) -> ConfigPlan {
        let mut ended = self.ended();
        ended.retain(|call| self.new.services.contains_key(&call.caller));
        let stored = |name: &str| self.stored.get(&name.to_ascii_lowercase());

        let step = |entry: ServiceIntentions| ConfigStep {
            kind: INTENTIONS.to_string(),
            name: entry.name.clone(),
            before: None,
            after: Some(ConfigEntry::Intentions(Box::new(entry))),
            modify_index: 0,
            interim: false,
            obstacle: None,
        };
        let changed = changed_intentions(stored, &BTreeSet::new(), &ended);
        ConfigPlan {
            steps: changed.into_iter().map(step).collect(),
            kept: Vec::new(),
        }
    }

    async fn warn_of_removals(&self, api: &Api) -> Result<(), Failure> {
        let is_removed = |name: &String| {
            self.old.services.contains_key(name) && !self.new.services.contains_key(name)
        };
        if !self.old.services.keys().any(is_removed) {
            return Ok(());
        }

        let target = Target::new("/v1/traffic");
        let traffic: TrafficReport = api.json("reading the calls", target).await?;
        for pair in &traffic.edges {
            if is_removed(&pair.service) && !is_removed(&pair.caller) {
                print_note(format!(
                    "warning: this removes {}, which {} calls now",
                    pair.service, pair.caller
                ));
            }
        }
        Ok(())
    }

    /// Names the upstreams that cannot be called. They may be registered later, so this is no error.
    async fn warn_of_upstreams(&self, api: &Api) -> Result<(), Failure> {
        let target = Target::new("/v1/catalog/services");
        let listed: BTreeMap<String, IgnoredAny> = api.json("listing the services", target).await?;
        let listed = listed.keys().map(|name| name.to_ascii_lowercase());

        // What the site has registered so far may be about to go.
        let mut known: BTreeSet<String> = listed.collect();
        known.retain(|name| !self.old.services.contains_key(name));
        let instances = self.new.units().filter(|(_, _, unit)| unit.is_instance());
        known.extend(instances.map(|(service, _, _)| service.to_owned()));

        let mut unknown = BTreeSet::new();
        for (caller, _, unit) in self.new.units() {
            let called = unit.upstreams().into_iter().map(|it| it.service);
            unknown.extend(
                called
                    .filter(|it| !known.contains(it))
                    .map(|it| (caller, it)),
            );
        }
        for (caller, service) in unknown {
            let reason = match spelling::nearest(&known, &service) {
                _ if self.new.services.contains_key(&service) => "has no `port`".to_owned(),
                _ if self.old.services.contains_key(&service) => "the file removes".to_owned(),
                Some(near) => format!("does not exist yet; did you mean {near}?"),
                None => "does not exist yet".to_owned(),
            };
            print_note(format!("warning: {caller} calls {service}, which {reason}"));
        }
        Ok(())
    }

    /// Names the variables that will not have the value that the author seems to expect.
    fn warn_of_variables(&self) {
        let mut warnings = BTreeSet::new();
        for (service, _, unit) in self.new.units() {
            if unit.is_instance() && unit.env.contains_key("PORT") {
                warnings.insert(format!("PORT of {service} is set by its key `port`"));
            }

            for upstream in unit.upstreams() {
                let prefix = upstream.service.to_ascii_uppercase().replace('-', "_");
                for meant in ["ADDR", "HOST", "PORT", "URL"].map(|it| format!("{prefix}_{it}")) {
                    let forms = [format!("${meant}"), format!("${{{meant}}}")];
                    let has_form = |text: &String| forms.iter().any(|form| text.contains(form));
                    let names = unit.env.iter().filter(|(_, value)| has_form(value));
                    warnings.extend(names.map(|(name, _)| {
                        format!(
                            "{name} of {service} gets ${meant} as text; {{sidecar.{meant}}} stands \
                             for its value"
                        )
                    }));
                }
            }
        }
        for warning in warnings {
            print_note(format!("warning: {warning}"));
        }
    }
}
