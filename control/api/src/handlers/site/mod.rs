//! `/v1/site/…`: the description of the hosts of a datacenter and of their services.
//!
//! The leader of the primary datacenter serves all of it, because it writes the intentions and the
//! tokens that follow. `file` applies and reads descriptions, `host` serves the hosts, `joining`
//! admits new ones, `moved` shuts out former instances, and `status` compares. All changes go
//! through `write`.

mod file;
mod host;
mod joining;
mod moved;
mod status;
mod tokens;
mod write;

use std::collections::BTreeMap;

use callboard_common::responses::site::{
    AppliedRevision, HostPart, HostReport, Invitation, NodeTokens, SiteStatus, SiteText,
};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::site::Site;

use crate::route::schema::*;
use crate::route::{Bridged, Host, Mark, Right, Route, get, post, put};

const HOST: &[Parameter] = &[parameter("host", "The name of the host", Value::Text)];
const REVISION: &[Parameter] = &[parameter(
    "cas",
    "The number of the revision that the file replaces; 0 if there is none",
    Value::Number,
)];

/// Without access control, every caller could choose what hosts run.
const fn guarded(route: Route) -> Route {
    route
        .at_primary()
        .on(Host::Leader)
        .marked(Mark::AccessControl)
        .marked(Mark::Extension)
}

pub(crate) const ROUTES: &[Route] = &[
    guarded(get(
        "/v1/site/file/{datacenter}",
        "Read the description of a site, its revisions, and what its hosts have",
        |call| Box::pin(file::read(call)),
    ))
    .returns(schema_of::<Site>())
    .needs(Right::Global(Resource::Site, Level::Read)),
    guarded(put(
        "/v1/site/file/{datacenter}",
        "Apply the file of a site, with the intentions for its upstreams",
        |call| Box::pin(file::apply(call)),
    ))
    .bridged(Bridged::Refused)
    .with(&[REVISION])
    .accepts(schema_of::<SiteText>())
    .returns(schema_of::<AppliedRevision>())
    .needs(Right::Global(Resource::Site, Level::Write)),
    guarded(get(
        "/v1/site/host/{datacenter}",
        "Read what a host is to run",
        |call| Box::pin(host::read(call)),
    ))
    .with(&[HOST])
    .returns(schema_of::<HostPart>()),
    guarded(put(
        "/v1/site/host/{datacenter}",
        "Report what a host has, and get the secrets of the tokens that it lacks",
        |call| Box::pin(host::report(call)),
    ))
    .with(&[HOST])
    .accepts(schema_of::<HostReport>())
    .returns(schema_of::<BTreeMap<String, String>>()),
    guarded(post(
        "/v1/site/invitation/{datacenter}",
        "Create a token with which a host can join, once",
        |call| Box::pin(joining::invite(call)),
    ))
    .with(&[HOST])
    .returns(schema_of::<Invitation>())
    .needs(Right::Global(Resource::Acl, Level::Write)),
    guarded(post(
        "/v1/site/join/{datacenter}",
        "Exchange the token of an invitation for those of a client agent",
        |call| Box::pin(joining::join(call)),
    ))
    .with(&[HOST])
    .returns(schema_of::<NodeTokens>()),
    get(
        "/v1/site/status/{datacenter}",
        "Compare what the hosts have with the description of their site",
        |call| Box::pin(status::read(call)),
    )
    .at_primary()
    .with(&[MODES])
    .returns(schema_of::<SiteStatus>())
    .marked(Mark::Extension),
];
