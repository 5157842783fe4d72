//! `/v1/site/host/…`: tells a host what it is to run, gives it the tokens for that, and notes what it
//! has.

use std::collections::BTreeMap;
use std::sync::Arc;

use callboard_cluster::acl::{Access, Secret};
use callboard_common::responses::site::{HostPart, HostReport};
use callboard_common::site_file::names::is_service;
use callboard_proto::acl::rows::{ServiceIdentityRow, Sources};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::query::Consistency;
use callboard_proto::site::{HostState, Installed, Placement, Site, SiteChange, Stage, Unit};
use callboard_registry::Registry;

use super::moved::Arrival;
use super::tokens::Tokens;
use super::write::{self, Change};
use crate::api::Api;
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};

/// The host of a request.
struct Host {
    datacenter: String,
    name: String,
}

impl Host {
    /// Checks that the caller is this host. The right to write its node is not enough: many tokens
    /// have that for all nodes, and a host gets the identities of its services.
    fn of(call: &Call<'_>) -> Result<Host, Failure> {
        let access = call.access()?;
        let host = Host {
            datacenter: write::datacenter(call)?,
            name: write::host_name(call),
        };

        let mut identities = access.token().into_iter().flat_map(|it| &it.sources.nodes);
        let is_own = identities.any(|identity| {
            identity.node.eq_ignore_ascii_case(&host.name)
                && identity.datacenter.eq_ignore_ascii_case(&host.datacenter)
        });
        if !is_own {
            access.permit(Resource::Acl, "", Level::Write)?;
        }
        Ok(host)
    }

    fn site<'a>(&self, registry: &'a Registry) -> Result<&'a Site, Failure> {
        let Host { datacenter, name } = self;
        let site = write::applied(registry, datacenter)?;
        if site.description.hosts.contains_key(name) || site.hosts.contains_key(name) {
            Ok(site)
        } else {
            Err(Failure::NotFound(format!(
                "the site of {datacenter} has no host {name:?}"
            )))
        }
    }
}

pub(super) async fn read(call: &Call<'_>) -> Result<Response, Failure> {
    let host = Host::of(call)?;
    let view = call.api.cluster.query(Consistency::Leader).await?;
    let site = host.site(&view.registry)?;

    let units = site.description.units_on(&host.name);
    let state = site.hosts.get(&host.name).cloned().unwrap_or_default();
    let retired = state.units.keys().filter(|it| !units.contains_key(&***it));
    let moving = retired.clone().filter(|it| is_awaited_elsewhere(site, it));
    let has_failed = |installed: &Installed| matches!(installed.unit, Some((_, Stage::Failed)));
    let failed = state.units.iter().filter(|(_, it)| has_failed(it));
    let failed_elsewhere = units.iter().filter_map(|(service, unit)| {
        let (own, stage) = state.units.get(*service)?.unit.as_ref()?;
        let works = own != *unit && *stage == Stage::Started;
        let other = only_failed_on(site, service, unit).filter(|_| works)?;
        Some(((*service).to_owned(), other.to_owned()))
    });

    let part = HostPart {
        revision: site.revision(),
        address: site.description.hosts.get(&host.name).copied(),
        failed: failed.map(|(service, _)| service.clone()).collect(),
        failed_elsewhere: failed_elsewhere.collect(),
        moving: moving.cloned().collect(),
        retired: retired.cloned().collect(),
        units: units
            .into_iter()
            .map(|(service, unit)| (service.to_owned(), unit.clone()))
            .collect(),
        is_restored: site.is_restored,
    };
    Ok(json(&part, call.pretty()))
}

/// A host on which a unit has failed, unless it has started on another.
fn only_failed_on<'a>(site: &'a Site, service: &str, unit: &Unit) -> Option<&'a str> {
    let mut failed_on = None;
    for (name, host) in &site.hosts {
        let installed = host.units.get(service).and_then(|it| it.unit.as_ref());
        let is_placed = site.description.unit(service, name).is_some();
        match installed.filter(|(tried, _)| is_placed && tried == unit) {
            Some((_, Stage::Started)) => return None,
            Some((_, Stage::Failed)) => failed_on = Some(name.as_str()),
            None => {}
        }
    }
    failed_on
}

/// Whether the description has hosts for a service, of which none has started it. A service with
/// data must stop first, and so is not awaited.
fn is_awaited_elsewhere(site: &Site, service: &str) -> bool {
    let has_started = |host: &String| {
        let installed = site.hosts.get(host).and_then(|it| it.units.get(service));
        installed.is_some_and(|it| matches!(it.unit, Some((_, Stage::Started))))
    };
    let is_awaited = |placement: &Placement| {
        !placement.unit.may_keep_data() && !placement.hosts.iter().any(has_started)
    };
    let placements = site.description.services.get(service);
    placements.is_some_and(|all| all.iter().all(is_awaited))
}

pub(super) async fn report(call: &mut Call<'_>) -> Result<Response, Failure> {
    let host = Host::of(call)?;
    let body = call.body(BODY_MAX).await?;
    let report: HostReport = call.decode(&body)?;
    if !report.units.keys().all(|name| is_service(name)) {
        return Err(Failure::BadRequest("Invalid service name".to_owned()));
    }

    let call = &*call;
    let decide = |registry: &Registry| {
        let mut update = Update {
            api: call.api,
            host: &host,
            registry,
            tokens: Tokens::new(call.api),
            secrets: BTreeMap::new(),
        };
        let state = update.state_after(&report)?;

        let arrival = Arrival {
            registry,
            site: host.site(registry)?,
            is_local: host.datacenter.eq_ignore_ascii_case(call.api.datacenter()),
            host: &host.name,
            state: &state,
        };
        let left_behind = arrival.left_behind();
        let revoked = left_behind.iter().flat_map(|it| it.tokens.clone());
        update.tokens.delete(revoked);

        let change = Change {
            site: SiteChange::Host(host.name.clone(), Arc::new(state)),
            tokens: update.tokens.writes,
        };
        Ok((change, (update.secrets, left_behind)))
    };
    let (secrets, left_behind) = write::change(call, &host.datacenter, decide).await?;

    for former in left_behind {
        former.deregister(call).await?;
    }
    Ok(json(&secrets, call.pretty()))
}

/// Derives the state of a host from its report.
struct Update<'a> {
    api: &'a Api,
    host: &'a Host,
    registry: &'a Registry,
    tokens: Tokens<'a>,
    /// The secrets of the new tokens, by the names of their services.
    secrets: BTreeMap<String, String>,
}

impl Update<'_> {
    fn state_after(&mut self, report: &HostReport) -> Result<HostState, Failure> {
        let site = self.host.site(self.registry)?;
        let has_installed = report.units.values().any(|unit| unit.stage.is_some());
        if has_installed && report.revision != site.revision() {
            return Err(Failure::Conflict(format!(
                "the site has revision {} by now",
                site.revision()
            )));
        }

        let known = site.hosts.get(&self.host.name).cloned();
        let mut state = Arc::unwrap_or_clone(known.unwrap_or_default());
        let mut former_units = std::mem::take(&mut state.units);
        state.strays.clear();

        for (service, reported) in &report.units {
            let former = former_units.remove(service);
            let Some(unit) = site.description.unit(service, &self.host.name) else {
                // A service that was removed keeps its token until the host has stopped it, unless
                // it has moved.
                if let Some(former) = former {
                    state.units.insert(service.clone(), former);
                } else {
                    state.strays.insert(service.clone());
                }
                continue;
            };

            let mut installed = self.with_token(former, service, &reported.token);
            if let Some(stage) = reported.stage {
                installed.unit = Some((unit.clone(), stage));
                self.tokens.delete(installed.former_token.take());
            }
            state.units.insert(service.clone(), installed);
        }

        for gone in former_units.into_values() {
            self.tokens
                .delete(gone.former_token.into_iter().chain([gone.token]));
        }
        let exists = |accessor: &String| self.registry.acl_token(accessor).is_some();
        state.node_tokens.retain(exists);
        state.invitation = state.invitation.filter(exists);
        Ok(state)
    }

    /// Takes the token that the host has for a service, or else creates one. A secret that was
    /// revoked never becomes valid again.
    fn with_token(&mut self, former: Option<Installed>, service: &str, secret: &str) -> Installed {
        let rights = Sources {
            services: vec![ServiceIdentityRow {
                service: service.into(),
                datacenters: Vec::new(),
            }],
            ..Sources::default()
        };

        // An operator may have given the token further policies.
        let secret = (!secret.is_empty()).then(|| Secret::new(secret));
        let access = secret.and_then(|it| self.api.access(self.registry, Some(&it)).ok());
        let held = access.as_ref().and_then(Access::token);
        let accessor = match held.filter(|token| token.sources.services == rights.services) {
            Some(token) => token.accessor.to_string(),
            None => {
                let Host { datacenter, name } = self.host;
                let description = format!("Service {service} of {name}.{datacenter}");
                let token = self.tokens.create(&description, rights, None);
                self.secrets.insert(service.to_owned(), token.secret);
                token.accessor
            }
        };

        let Some(mut installed) = former else {
            return Installed {
                token: accessor,
                ..Installed::default()
            };
        };
        if installed.token != accessor {
            // Of two earlier tokens, the running process has the first.
            let replaced = std::mem::replace(&mut installed.token, accessor);
            match &installed.former_token {
                None => installed.former_token = Some(replaced),
                Some(first) if *first == installed.token => installed.former_token = Some(replaced),
                Some(_) => self.tokens.delete([replaced]),
            }
        }
        installed
    }
}
