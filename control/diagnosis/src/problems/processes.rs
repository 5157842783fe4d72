//! Judges the processes: applications that crash, and edges and workers that have vanished. Pure.

use std::collections::BTreeMap;

use super::problem::{Kind, Severity};
use super::report::Report;
use crate::traffic::{ServiceCrashes, TrafficReport, WatchedProcess};

pub(super) fn judge(report: &mut Report, traffic: &TrafficReport) {
    report.processes.clone_from(&traffic.processes);

    for crashes in traffic.crashes.iter().filter(|it| it.looping) {
        let service = &crashes.service;
        let (severity, state) = if crashes.down {
            (Severity::Critical, "is down")
        } else {
            (Severity::Warning, "keeps crashing")
        };
        let text = format!("{state} ({})", crashes.sentence());
        report
            .add(
                (severity, Kind::CrashLoop),
                format!("service {service}"),
                text,
                read_log(crashes),
            )
            .of_service(service);
    }

    let mut by_service = BTreeMap::<&str, Vec<_>>::new();
    for process in &traffic.processes {
        by_service
            .entry(&process.service)
            .or_default()
            .push(process);
    }
    // The silence of a process whose token is refused has a problem of its own.
    for refused in &traffic.refused {
        by_service.remove(refused.reporter.as_str());
    }
    for (service, processes) in by_service {
        judge_missing(report, service, &processes);
    }
}

pub(super) fn read_log(crashes: &ServiceCrashes) -> String {
    format!(
        "read the last lines that {} has logged on {}",
        crashes.service, crashes.host
    )
}

fn judge_missing(report: &mut Report, service: &str, processes: &[&WatchedProcess]) {
    let missing = processes
        .iter()
        .filter_map(|it| Some((it.missing_seconds?, it)));
    let Some((seconds, last)) = missing.clone().min_by_key(|(seconds, _)| *seconds) else {
        return;
    };

    let role = if last.edge { "edge" } else { "worker" };
    let (severity, left) = match processes.len() - missing.count() {
        0 => (Severity::Critical, "no other runs".to_owned()),
        running => (
            Severity::Warning,
            format!("{running} of {} still run", processes.len()),
        ),
    };
    let host = &last.host;
    let (text, remedy) = if last.stopped {
        (
            format!(
                "the edge on {host} was stopped {seconds} s ago while it had visitors, and {left}"
            ),
            "start it again; if it is meant to stay away, this problem ends after an hour"
                .to_owned(),
        )
    } else {
        (
            format!(
                "the {role} on {host} vanished {seconds} s ago without a regular stop, and {left}"
            ),
            format!("start it again; if it runs, look at its way from {host} to the registry"),
        )
    };
    report
        .add(
            (severity, Kind::Vanished),
            format!("service {service}"),
            text,
            remedy,
        )
        .of_service(service);
}
