//! `envoy.config.endpoint.v3`: the instances behind a cluster.

use prost::Message;

use super::{Address, Locality};

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct ClusterLoadAssignment {
    #[prost(string, tag = "1")]
    pub(in crate::xds) cluster_name: String,
    #[prost(message, repeated, tag = "2")]
    pub(in crate::xds) endpoints: Vec<LocalityLbEndpoints>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct LocalityLbEndpoints {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) locality: Option<Locality>,
    #[prost(message, repeated, tag = "2")]
    pub(in crate::xds) lb_endpoints: Vec<LbEndpoint>,
    #[prost(message, optional, tag = "3")]
    pub(in crate::xds) load_balancing_weight: Option<u32>,
    #[prost(uint32, tag = "5")]
    pub(in crate::xds) priority: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct LbEndpoint {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) endpoint: Option<Endpoint>,
    #[prost(message, optional, tag = "4")]
    pub(in crate::xds) load_balancing_weight: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(in crate::xds) struct Endpoint {
    #[prost(message, optional, tag = "1")]
    pub(in crate::xds) address: Option<Address>,
}

super::typed! { ClusterLoadAssignment = "config.endpoint.v3.ClusterLoadAssignment" }
