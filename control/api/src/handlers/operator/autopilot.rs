//! `/v1/operator/autopilot/…`: settings of autopilot, and the health of the servers.

use callboard_common::consul::VERSION;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::operator::{
    AutopilotConfig, AutopilotHealth, AutopilotState, ServerHealth, ServerState,
};
use callboard_proto::api::query::Consistency;
use callboard_proto::duration::GoDuration;
use callboard_proto::rfc3339;
use callboard_proto::text::Text;
use callboard_registry::{
    AutopilotCommand, AutopilotRow, AutopilotSettings, Command, CommercialSettings, Outcome,
};
use http::StatusCode;

use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Right, Route, get, put};

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/operator/autopilot/configuration",
        "Read the autopilot configuration",
        |call| Box::pin(configuration(call)),
    )
    .with(&[MODES])
    .returns(schema_of::<AutopilotConfig>())
    .needs(Right::Global(Resource::Operator, Level::Read)),
    put(
        "/v1/operator/autopilot/configuration",
        "Replace the autopilot configuration",
        |call| Box::pin(configure(call)),
    )
    .with(&[CAS])
    .accepts(schema_of::<AutopilotConfig>())
    .returns(schema_of::<bool>())
    .needs(Right::Global(Resource::Operator, Level::Write)),
    get(
        "/v1/operator/autopilot/health",
        "Show the health of each server",
        |call| Box::pin(health(call)),
    )
    .returns(schema_of::<AutopilotHealth>())
    .also(&["429"])
    .needs(Right::Global(Resource::Operator, Level::Read)),
    get(
        "/v1/operator/autopilot/state",
        "Show the autopilot state of the servers",
        |call| Box::pin(state(call)),
    )
    .returns(schema_of::<AutopilotState>())
    .needs(Right::Global(Resource::Operator, Level::Read)),
];

fn show(row: &AutopilotRow) -> AutopilotConfig {
    let AutopilotRow {
        settings,
        created,
        modified,
    } = row;
    AutopilotConfig {
        cleanup_dead_servers: settings.cleanup,
        last_contact_threshold: settings.contact_max.into(),
        max_trailing_logs: settings.trailing_max,
        min_quorum: settings.voters_min,
        server_stabilization_time: settings.stabilization.into(),
        redundancy_zone_tag: settings.commercial.redundancy_zone_tag.clone(),
        disable_upgrade_migration: settings.commercial.upgrade_migration_disabled,
        upgrade_version_tag: settings.commercial.upgrade_version_tag.clone(),
        create_index: *created,
        modify_index: *modified,
    }
}

fn settings(config: AutopilotConfig) -> Result<AutopilotSettings, Failure> {
    let length = |name: &str, time: GoDuration| match time.0 {
        0.. => Ok(time.to_std()),
        _ => Err(Failure::BadRequest(format!(
            "Invalid {name}: {time} is negative"
        ))),
    };
    Ok(AutopilotSettings {
        cleanup: config.cleanup_dead_servers,
        contact_max: length("LastContactThreshold", config.last_contact_threshold)?,
        trailing_max: config.max_trailing_logs,
        voters_min: config.min_quorum,
        stabilization: length("ServerStabilizationTime", config.server_stabilization_time)?,
        commercial: CommercialSettings {
            redundancy_zone_tag: config.redundancy_zone_tag,
            upgrade_migration_disabled: config.disable_upgrade_migration,
            upgrade_version_tag: config.upgrade_version_tag,
        },
    })
}

async fn configuration(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    // After this, the local state is as recent as the caller asks.
    call.view(&options).await?;
    Ok(json(
        &show(&call.api.cluster.autopilot(Consistency::Stale).await?),
        call.pretty(),
    ))
}

async fn configure(call: &mut Call<'_>) -> Result<Response, Failure> {
    let cas = call.index_parameter("cas")?;
    let body = call.body(BODY_MAX).await?;
    let settings = settings(call.decode(&body)?)?;
    let command = AutopilotCommand::Set { settings, cas };
    let outcome = call
        .api
        .cluster
        .propose(Command::Autopilot(command))
        .await?;
    Ok(json(
        &(outcome == Outcome::ConditionMet(true)),
        call.pretty(),
    ))
}

/// The health of the servers, as the leader sees it.
async fn servers(call: &Call<'_>) -> Result<callboard_cluster::Health, Failure> {
    call.read_options()?;
    Ok(call.api.cluster.health().await?)
}

fn status(row: &callboard_cluster::ServerHealth) -> Text {
    row.member
        .map_or("none", callboard_cluster::MemberStatus::as_str)
        .into()
}

/// The time since the last response of a server; the longest duration if it never responded.
fn time_since_contact(row: &callboard_cluster::ServerHealth) -> GoDuration {
    row.last_contact.map_or(GoDuration(i64::MAX), |silence| {
        // Rounded to milliseconds.
        std::time::Duration::from_millis(u64::try_from(silence.as_millis()).unwrap_or(u64::MAX))
            .into()
    })
}

fn since(row: &callboard_cluster::ServerHealth) -> Text {
    rfc3339::format_seconds(i64::try_from(row.since.as_secs()).unwrap_or(i64::MAX)).into()
}

/// The health of each server. As in Consul, the status is 429 unless all are healthy.
async fn health(call: &Call<'_>) -> Result<Response, Failure> {
    let health = servers(call).await?;

    let shown = AutopilotHealth {
        healthy: health.is_healthy(),
        failure_tolerance: health.tolerance(),
        servers: health.servers.iter().map(shown_health).collect(),
    };
    let mut response = json(&shown, call.pretty());
    if !shown.healthy {
        *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(response)
}

fn shown_health(row: &callboard_cluster::ServerHealth) -> ServerHealth {
    ServerHealth {
        id: row.server.id.as_str().into(),
        name: row.server.name.as_str().into(),
        address: row.server.address.as_str().into(),
        serf_status: status(row),
        version: VERSION.into(),
        leader: row.server.leader,
        last_contact: time_since_contact(row),
        last_term: row.last_term,
        last_index: row.server.last_index,
        healthy: row.healthy,
        voter: row.server.voter,
        stable_since: since(row),
    }
}

fn server_state(row: &callboard_cluster::ServerHealth) -> ServerState {
    let role = match (row.server.leader, row.server.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voter",
    };

    ServerState {
        id: row.server.id.as_str().into(),
        name: row.server.name.as_str().into(),
        address: row.server.address.as_str().into(),
        node_status: status(row),
        version: VERSION.into(),
        last_contact: time_since_contact(row),
        last_term: row.last_term,
        last_index: row.server.last_index,
        healthy: row.healthy,
        stable_since: since(row),
        read_replica: false,
        status: role.into(),
        meta: None,
        node_type: "voter".into(),
    }
}

async fn state(call: &Call<'_>) -> Result<Response, Failure> {
    let health = servers(call).await?;
    let rows = &health.servers;
    let id = |row: &callboard_cluster::ServerHealth| Text::from(row.server.id.as_str());

    let tolerance = health.tolerance();
    let shown = AutopilotState {
        healthy: health.is_healthy(),
        failure_tolerance: tolerance,
        optimistic_failure_tolerance: tolerance,
        servers: rows
            .iter()
            .map(|row| (id(row), server_state(row)))
            .collect(),
        leader: rows
            .iter()
            .find(|row| row.server.leader)
            .map(id)
            .unwrap_or_default(),
        voters: rows.iter().filter(|row| row.server.voter).map(id).collect(),
    };
    Ok(json(&shown, call.pretty()))
}
