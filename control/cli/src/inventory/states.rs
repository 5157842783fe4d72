//! The states that a server has decided from checks and calls, as `status` and the console show
//! them. Consul has none, so that the checks alone decide there.

use std::collections::HashMap;

use serde::Deserialize;

use super::status::Status;
use crate::client::{Api, Target};
use crate::error::Failure;
use crate::report_source::{ReadResult, Source as _};

/// Those of the services and instances that do not pass.
#[derive(Default)]
pub(super) struct States {
    /// By name in lower case.
    services: HashMap<String, Status>,
    /// By node and ID.
    instances: HashMap<(String, String), InstanceState>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    unhealthy: Vec<ServiceState>,
    unhealthy_instances: Vec<InstanceState>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceState {
    name: String,
    status: Status,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceState {
    node: String,
    #[serde(rename = "ID")]
    id: String,
    pub(super) status: Status,
    /// Such as `ejected`.
    pub(super) state: String,
}

impl States {
    pub(super) async fn read(api: &Api) -> Result<Self, Failure> {
        let target = Target::new("/v1/status/services");
        // A node that cannot tell them still shows its catalog, whose own read names any error.
        let Some(ReadResult::Seen { value, .. }) = api.look_if_known::<Listed>(target).await?
        else {
            return Ok(Self::default());
        };

        let services = value.unhealthy.into_iter();
        let instances = value.unhealthy_instances.into_iter();
        Ok(Self {
            services: services
                .map(|it| (it.name.to_ascii_lowercase(), it.status))
                .collect(),
            instances: instances
                .map(|it| ((it.node.clone(), it.id.clone()), it))
                .collect(),
        })
    }

    pub(super) fn service(&self, name: &str) -> Option<Status> {
        self.services.get(&name.to_ascii_lowercase()).copied()
    }

    pub(super) fn instance(&self, node: &str, id: &str) -> Option<&InstanceState> {
        self.instances.get(&(node.to_owned(), id.to_owned()))
    }
}
