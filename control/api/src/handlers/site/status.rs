//! `/v1/site/status/…`: compares what the hosts have reported with the description. It shows no
//! command or setting, so the right to read a service and its node is enough.

use callboard_common::responses::site::{SiteStatus, UnitState, UnitStatus};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::site::{Site, Stage};

use super::write;
use crate::request::call::Call;
use crate::response::reply::{Failure, Response};

pub(super) async fn read(call: &Call<'_>) -> Result<Response, Failure> {
    let view = call.view(&call.read_options()?).await?;
    let access = call.access_in(&view.registry)?;
    let site = view.registry.site(&write::datacenter(call)?);

    let mut status = site.map_or_else(SiteStatus::default, |row| compare(&row.site));
    status.units.retain(|unit| {
        access.allows(Resource::Service, &unit.service, Level::Read)
            && access.allows(Resource::Node, &unit.host, Level::Read)
    });
    Ok(call.filtered(&status, &access))
}

fn compare(site: &Site) -> SiteStatus {
    let mut units = Vec::new();
    let mut add = |host: &str, service: &str, state, is_instance| {
        units.push(UnitStatus {
            host: host.to_owned(),
            service: service.to_owned(),
            state,
            is_instance,
        });
    };

    for (service, host, wanted) in site.description.units() {
        let installed = site.hosts.get(host).and_then(|it| it.units.get(service));
        let state = match installed.and_then(|it| it.unit.as_ref()) {
            None => UnitState::Missing,
            Some((unit, _)) if unit != wanted => UnitState::Outdated,
            Some((_, Stage::Started)) => UnitState::Started,
            Some((_, Stage::Failed)) => UnitState::Failed,
        };
        add(host, service, state, wanted.is_instance());
    }

    for (host, reported) in &site.hosts {
        let is_unplaced = |service: &&String| site.description.unit(service, host).is_none();
        for service in reported.units.keys().filter(is_unplaced) {
            add(host, service, UnitState::Retired, false);
        }
        for service in reported.strays.iter().filter(is_unplaced) {
            add(host, service, UnitState::Stray, false);
        }
    }

    SiteStatus {
        is_restored: site.is_restored,
        units,
    }
}
