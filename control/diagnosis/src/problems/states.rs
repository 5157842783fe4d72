//! Decides the one state of each service, edge and instance, from their checks and their calls. Pure.

use std::collections::{BTreeMap, HashMap, HashSet};

use callboard_proto::bridge::BRIDGE;

use super::catalog::{CatalogHealth, InstanceHealth, own_service};
use super::instance_state::InstanceState;
use super::problem::Severity;
use super::report::Report;
use super::state::{Instance, Service, ServiceState, Services, Status};
use super::{edges, processes};
use crate::traffic::TrafficReport;

impl ServiceState {
    fn of_problem(is_critical: bool) -> Self {
        if is_critical {
            Self::Failing
        } else {
            Self::Degraded
        }
    }

    /// Maintenance is deliberate, so it does not hide the state of the other instances.
    fn of_instances(instances: &[InstanceHealth]) -> Self {
        let has = |state| instances.iter().any(|instance| instance.state == state);
        let has_usable = instances.iter().any(|it| it.state.is_usable());
        if has(InstanceState::Failed) {
            if has_usable {
                Self::Degraded
            } else {
                Self::Down
            }
        } else if has(InstanceState::Warning) {
            Self::Warning
        } else if has(InstanceState::Maintenance) {
            Self::Maintenance
        } else if has_usable {
            Self::Passing
        } else {
            Self::NotReady
        }
    }
}

/// Decides all states. `now` is in seconds since 1970.
pub(super) fn decide(
    catalog: &CatalogHealth,
    traffic: Option<&TrafficReport>,
    now: i64,
) -> Services {
    let none = TrafficReport::default();
    let traffic = traffic.unwrap_or(&none);
    let mut services = Services::default();

    // By name in lower case, since callers may spell it in another. The check of the bridge's
    // watchdog is critical while all is well.
    let mut rows = BTreeMap::new();
    let troubled = troubled(traffic);
    for (name, result) in catalog.suspects.iter().filter(|(name, _)| *name != BRIDGE) {
        if let Some(instances) = result.value().filter(|all| !all.is_empty()) {
            rows.insert(name.to_ascii_lowercase(), of_service(name, instances));
            let unhealthy = instances.iter().filter_map(|it| of_instance(it, &troubled));
            services.unhealthy_instances.extend(unhealthy);
        }
    }
    let edges = add_edges(&mut rows, traffic);
    for (name, state) in of_problems(traffic, now) {
        if let Some(row) = rows.get_mut(&name.to_ascii_lowercase()) {
            row.state = row.state.max(state);
        }
    }

    for mut row in rows.into_values() {
        row.status = row.state.status();
        match row.status {
            Status::Passing => continue,
            Status::Maintenance => services.maintenance += 1,
            Status::Warning => services.warning += 1,
            Status::Critical => services.critical += 1,
        }
        services.unhealthy.push(row);
    }
    let all = catalog.services.value().copied().unwrap_or(0) + edges;
    services.passing = all.saturating_sub(services.unhealthy.len());
    services.excused_checks = excused_checks(catalog, &services.unhealthy_instances);
    services
}

fn of_service(name: &str, instances: &[InstanceHealth]) -> Service {
    Service {
        name: name.to_owned(),
        status: Status::Passing,
        state: ServiceState::of_instances(instances),
        instances: instances.len(),
        usable: instances.iter().filter(|it| it.state.is_usable()).count(),
    }
}

/// What callers say about instances, by node and ID.
fn troubled(traffic: &TrafficReport) -> HashMap<(&str, &str), InstanceState> {
    let rows = traffic.troubled.iter().map(|it| {
        let state = if it.ejected {
            InstanceState::Ejected
        } else {
            InstanceState::Failing
        };
        ((it.node.as_str(), it.id.as_str()), state)
    });
    rows.collect()
}

/// Returns none if it passes.
fn of_instance(
    instance: &InstanceHealth,
    troubled: &HashMap<(&str, &str), InstanceState>,
) -> Option<Instance> {
    let by_callers = troubled.get(&(instance.node.as_str(), instance.id.as_str()));
    let state = by_callers.map_or(instance.state, |it| instance.state.max(*it));
    let status = match state {
        InstanceState::Passing => return None,
        InstanceState::Warning | InstanceState::Failing | InstanceState::Ejected => Status::Warning,
        InstanceState::Failed => Status::Critical,
        InstanceState::Starting
        | InstanceState::HeldBack
        | InstanceState::Draining
        | InstanceState::Maintenance => Status::Maintenance,
    };
    Some(Instance {
        node: instance.node.to_string(),
        id: instance.id.to_string(),
        status,
        state,
    })
}

/// Adds a row for each edge that is not also a registered service, and returns their number.
fn add_edges(rows: &mut BTreeMap<String, Service>, traffic: &TrafficReport) -> usize {
    let mut edges = BTreeMap::new();
    for process in traffic.processes.iter().filter(|it| it.edge) {
        let row = edges.entry(process.service.to_ascii_lowercase());
        let row = row.or_insert_with(|| Service {
            state: ServiceState::Down,
            ..of_service(&process.service, &[])
        });
        row.instances += 1;
        if process.missing_seconds.is_none() {
            row.usable += 1;
            row.state = ServiceState::Passing;
        }
    }

    edges.retain(|name, _| !rows.contains_key(name));
    let added = edges.len();
    rows.append(&mut edges);
    added
}

/// The states that problems of calls, processes and edges give to services.
fn of_problems(traffic: &TrafficReport, now: i64) -> Vec<(String, ServiceState)> {
    let mut report = Report::default();
    edges::judge(&mut report, traffic, now);
    processes::judge(&mut report, traffic);
    let found = report.problems.into_iter();
    let mut states: Vec<_> = found
        .map(|it| {
            (
                it.service,
                ServiceState::of_problem(it.severity == Severity::Critical),
            )
        })
        .collect();

    let mut suffering = HashSet::new();
    for problem in &traffic.problems {
        let state = ServiceState::of_problem(problem.critical);
        states.extend(own_service(&problem.service).map(|name| (name.to_owned(), state)));
        suffering.insert(&problem.service);
    }

    // The problem of a service is not that of an edge, but the visitors of the edge feel it.
    let edges: HashSet<_> = traffic.edge_proxies.iter().map(|it| &it.caller).collect();
    let felt = traffic.edges.iter().filter(|pair| {
        pair.error_share > 0.0 && edges.contains(&pair.caller) && suffering.contains(&pair.service)
    });
    states.extend(felt.map(|pair| (pair.caller.clone(), ServiceState::Degraded)));
    states
}

fn excused_checks(catalog: &CatalogHealth, instances: &[Instance]) -> usize {
    let on_purpose = instances
        .iter()
        .filter(|it| it.status == Status::Maintenance);
    let on_purpose: HashSet<_> = on_purpose.map(|it| (&*it.node, &*it.id)).collect();

    let [critical, _] = &catalog.checks;
    let checks = critical.value().into_iter().flatten();
    checks
        .filter(|it| on_purpose.contains(&(it.node.as_str(), it.instance.as_str())))
        .count()
}
