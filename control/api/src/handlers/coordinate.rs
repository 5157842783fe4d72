//! `/v1/coordinate/…`: network coordinates of nodes, from which round trip times are estimated.

use std::sync::Arc;

use callboard_cluster::acl::{Access, Denial};
use callboard_proto::acl::{Level, Resource};
use callboard_proto::api::coordinate::{AREA_WAN, CoordinateShown, CoordinateUpdate, DatacenterMap};
use callboard_proto::api::query::ReadOptions;
use callboard_proto::api::valid;
use callboard_proto::coordinate::{Coordinate, DIMENSIONS};
use callboard_proto::filter::Filter;
use callboard_proto::text::Text;
use callboard_proto::{Index, NodeName};
use callboard_registry::{Command, NodeCoordinate, Registry, Topic};

use crate::blocking_query::read;
use crate::question::{Answer, BlockingQuery, StreamedQuery};
use crate::reply::{self, Failure, Response, encode, json};
use crate::request::{BODY_MAX, Call};
use crate::route::{Route, get, put, ready};
use crate::route_schema::*;
use crate::row_filter::{filter, node_name};

/// The longest name of a network segment, in bytes.
const SEGMENT_MAX: usize = 512;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        path: "/v1/coordinate/datacenters",
        operations: &[get("List the servers of each datacenter with their coordinates", |call| {
            ready(datacenters(call))
        })
        .local()
        .returns(schema_of::<Vec<DatacenterMap>>())],
    },
    Route {
        path: "/v1/coordinate/nodes",
        operations: &[get("List the coordinates of all nodes", |call| Box::pin(nodes(call)))
            .with(&[READ, FILTER, SEGMENT])
            .returns(schema_of::<Vec<CoordinateShown>>())],
    },
    Route {
        path: "/v1/coordinate/node/",
        operations: &[get("Read the coordinates of a node", |call| Box::pin(node(call)))
            .of("node")
            .with(&[READ, FILTER, SEGMENT])
            .returns(schema_of::<Vec<CoordinateShown>>())],
    },
    Route {
        path: "/v1/coordinate/update",
        operations: &[put("Update the coordinates of a node; an unknown node is ignored", |call| {
            Box::pin(update(call))
        })
        .accepts(schema_of::<CoordinateUpdate>())
        .returns(Body::Empty)],
    },
];

/// Coordinates as the API shows them.
fn shown(row: &NodeCoordinate) -> CoordinateShown {
    let NodeCoordinate { node, segment, coordinate } = row;
    CoordinateShown { node: node.clone(), segment: segment.clone(), coord: *coordinate }
}

/// The servers of each datacenter. This one is at the origin, and each other one as far away as its round trip is long.
/// Distances between two others are not measured.
fn datacenters(call: &Call<'_>) -> Result<Response, Failure> {
    let links = &call.api.links;
    let others = links.all().into_iter().map(|link| (link.datacenter, link.servers, link.round_trip));
    let mut maps = Vec::new();
    for (place, (name, servers, round_trip)) in
        others.chain([(links.own().to_owned(), links.own_servers(), None)]).enumerate()
    {
        let mut point = [0.0; DIMENSIONS];
        point[place % DIMENSIONS] = round_trip.unwrap_or_default().as_secs_f64();
        let origin = Coordinate::default();
        let coord = Coordinate::new(point, origin.error(), 0.0, origin.height())
            .map_err(|error| Failure::Refused(error.to_string()))?;
        let nodes = servers.iter().filter_map(|server| NodeName::parse(&server.name).ok());
        let coordinates = nodes.map(|node| CoordinateShown { node, segment: Text::default(), coord }).collect();
        maps.push(DatacenterMap { datacenter: name.into(), area_id: AREA_WAN.into(), coordinates });
    }
    maps.sort_by(|one, other| one.datacenter.cmp(&other.datacenter));
    Ok(json(&maps, call.pretty()))
}

/// Coordinates of nodes.
#[derive(Clone)]
struct CoordinateQuery {
    /// One node, or `None` for all.
    node: Option<NodeName>,
    segment: Option<Text>,
    filter: Arc<Filter<CoordinateShown>>,
    pretty: bool,
}

impl CoordinateQuery {
    fn of(call: &Call<'_>, options: &ReadOptions, node: Option<NodeName>) -> Result<CoordinateQuery, Failure> {
        let segment = call.params.filled("segment").map(Text::from);
        Ok(CoordinateQuery { node, segment, filter: filter(options)?, pretty: call.pretty() })
    }

    fn fits(&self, row: &NodeCoordinate) -> bool {
        self.segment.as_ref().is_none_or(|segment| row.segment == *segment)
    }
}

impl BlockingQuery for CoordinateQuery {
    fn topics(&self) -> Vec<Topic> {
        vec![Topic::Coordinates]
    }

    fn index(&self, registry: &Registry) -> Index {
        registry.coordinates_index()
    }

    fn is_absent(&self, registry: &Registry) -> bool {
        self.node.as_ref().is_some_and(|node| registry.coordinate_of(node).is_none_or(|row| !self.fits(row)))
    }

    fn permit(&self, access: &Access) -> Result<(), Denial> {
        match &self.node {
            Some(node) => access.permit(Resource::Node, node.as_str(), Level::Read),
            None => Ok(()),
        }
    }

    fn for_stream(&self) -> Option<StreamedQuery> {
        Some(Arc::new(self.clone()))
    }

    fn answer(&self, registry: &Registry, access: &Access) -> Answer {
        if self.is_absent(registry) {
            return Answer::Absent;
        }
        let one = self.node.as_ref().map(|node| registry.coordinate_of(node));
        let all = registry.coordinates().filter(|_| self.node.is_none());
        let shown: Vec<CoordinateShown> = one
            .flatten()
            .into_iter()
            .chain(all)
            .filter(|row| self.fits(row) && access.allows(Resource::Node, row.node.as_str(), Level::Read))
            .map(|row| shown(row))
            .filter(|shown| self.filter.matches(shown))
            .collect();
        Answer::Json(encode(&shown, self.pretty))
    }
}

async fn nodes(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    read(call, &options, &CoordinateQuery::of(call, &options, None)?).await
}

async fn node(call: &Call<'_>) -> Result<Response, Failure> {
    let options = call.read_options()?;
    let node = node_name(call.argument("Missing node name")?)?;
    read(call, &options, &CoordinateQuery::of(call, &options, Some(node))?).await
}

async fn update(call: &mut Call<'_>) -> Result<Response, Failure> {
    let body = call.body(BODY_MAX).await?;
    let CoordinateUpdate { node, segment, coord: coordinate, datacenter } = call.decode(&body)?;
    call.stay_in(&datacenter)?;
    let node = node_name(node.as_str())?;
    let segment = valid::text("Segment", &segment, SEGMENT_MAX)?;
    call.permit(Resource::Node, node.as_str(), Level::Write)?;
    call.api.cluster.propose(Command::SetCoordinates(vec![NodeCoordinate { node, segment, coordinate }])).await?;
    Ok(reply::empty())
}
