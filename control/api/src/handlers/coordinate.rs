//! `/v1/coordinate/…`: network coordinates of nodes, from which round trip times are estimated.

use callboard_cluster::acl::Access;
use callboard_proto::NodeName;
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::coordinate::{
    AREA_WAN, CoordinateShown, CoordinateUpdate, DatacenterMap,
};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::api::valid;
use callboard_proto::coordinate::{Coordinate, DIMENSIONS};
use callboard_proto::text::Text;
use callboard_registry::{Command, NodeCoordinate, Registry, Topic};

use crate::query::{Answer, Query};
use crate::read::row_filter::{filter, node_name};
use crate::request::call::{BODY_MAX, Call};
use crate::response::reply::{self, Failure, Response, json};
use crate::route::schema::*;
use crate::route::{Host, Mark, Right, Route, get, put, query, ready};

/// The longest name of a network segment, in bytes.
const SEGMENT_MAX: usize = 512;

pub(crate) const ROUTES: &[Route] = &[
    get(
        "/v1/coordinate/datacenters",
        "List the servers of each datacenter with their coordinates",
        |call| ready(datacenters(call)),
    )
    .local()
    .returns(schema_of::<Vec<DatacenterMap>>())
    .on(Host::Server),
    query(
        "/v1/coordinate/nodes",
        "List the coordinates of all nodes",
        nodes,
    )
    .with(&[READ, FILTER, SEGMENT])
    .returns(schema_of::<Vec<CoordinateShown>>()),
    query(
        "/v1/coordinate/node/{node}",
        "Read the coordinates of a node",
        node,
    )
    .with(&[READ, FILTER, SEGMENT])
    .returns(schema_of::<Vec<CoordinateShown>>()),
    put(
        "/v1/coordinate/update",
        "Update the coordinates of a node; an unknown node is ignored",
        |call| Box::pin(update(call)),
    )
    .accepts(schema_of::<CoordinateUpdate>())
    .marked(Mark::Routine)
    .needs(Right::Writing(&[Resource::Node])),
];

/// Coordinates as the API shows them.
fn shown(row: &NodeCoordinate) -> CoordinateShown {
    let NodeCoordinate {
        node,
        segment,
        coordinate,
    } = row;
    CoordinateShown {
        node: node.clone(),
        segment: segment.clone(),
        coord: *coordinate,
    }
}

/// Responds with network coordinates for the servers of each datacenter. This datacenter is at the
/// origin, and each other one as far away as its round trip is long. Distances between two others
/// are not measured.
fn datacenters(call: &Call<'_>) -> Result<Response, Failure> {
    let links = &call.api.links;
    let others = links
        .all()
        .into_iter()
        .map(|link| (link.datacenter, link.servers, link.round_trip));
    let own = (links.own().to_owned(), links.own_servers(), None);

    let mut maps = Vec::new();
    for (position, (name, servers, round_trip)) in others.chain([own]).enumerate() {
        // Each datacenter lies on an axis of its own, as long as there are enough.
        let mut point = [0.0; DIMENSIONS];
        point[position % DIMENSIONS] = round_trip.unwrap_or_default().as_secs_f64();
        let origin = Coordinate::default();
        let coord = Coordinate::new(point, origin.error(), 0.0, origin.height())
            .map_err(|error| Failure::Refused(error.to_string()))?;

        let nodes = servers
            .iter()
            .filter_map(|server| NodeName::parse(&server.name).ok());
        let coordinates = nodes
            .map(|node| CoordinateShown {
                node,
                segment: Text::default(),
                coord,
            })
            .collect();
        maps.push(DatacenterMap {
            datacenter: name.into(),
            area_id: AREA_WAN.into(),
            coordinates,
        });
    }

    maps.sort_by(|one, other| one.datacenter.cmp(&other.datacenter));
    Ok(json(&maps, call.pretty()))
}

fn in_segment(call: &Call<'_>) -> impl Fn(&NodeCoordinate) -> bool + use<> {
    let segment = call.params.filled("segment").map(Text::from);
    move |row| {
        segment
            .as_ref()
            .is_none_or(|segment| row.segment == *segment)
    }
}

fn nodes(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let fits = in_segment(call);
    let filter = filter(&options)?;
    Ok(Query::json(
        vec![Topic::Coordinates],
        move |registry, access| {
            let rows = registry.coordinates().filter(|row| fits(row));
            let readable =
                rows.filter(|row| access.allows(Resource::Node, row.node.as_str(), Level::Read));
            readable
                .map(|row| shown(row))
                .filter(|shown| filter.matches(shown))
                .collect::<Vec<_>>()
        },
    ))
}

fn node(call: &Call<'_>, options: ReadOptions) -> Result<Query, Failure> {
    let node = node_name(call.argument("Missing node name")?)?;
    let fits = in_segment(call);
    let filter = filter(&options)?;
    let find = move |registry: &Registry, _: &Access| {
        let row = shown(registry.coordinate_of(&node).filter(|row| fits(row))?);
        Some(if filter.matches(&row) {
            vec![row]
        } else {
            Vec::new()
        })
    };
    Ok(
        Query::one(vec![Topic::Coordinates], find, || Answer::Absent).needs(
            Resource::Node,
            call.rest,
            Level::Read,
        ),
    )
}

async fn update(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let CoordinateUpdate {
        node,
        segment,
        coord: coordinate,
        datacenter,
    } = call.decode(&body)?;
    call.stay_in(&datacenter)?;
    let node = node_name(node.as_str())?;
    let segment = valid::text("Segment", &segment, SEGMENT_MAX)?;
    call.permit(Resource::Node, node.as_str(), Level::Write)?;
    call.api
        .cluster
        .propose(Command::SetCoordinates(vec![NodeCoordinate {
            node,
            segment,
            coordinate,
        }]))
        .await?;
    Ok(reply::empty())
}
