//! Parts of an instance in requests, shared by the agent and the catalog endpoints.

use serde::{Deserialize, Serialize};

use super::valid::InvalidRequest;
use crate::instance::Weights;

/// An address in a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AddressRequest {
    #[serde(rename(serialize = "Address", deserialize = "address"))]
    /// IP or host name.
    pub address: String,
    #[serde(rename(serialize = "Port", deserialize = "port"))]
    /// Port.
    pub port: u16,
}

/// Weights in a request, before they are known to be in range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WeightsRequest {
    #[serde(rename(serialize = "Passing", deserialize = "passing"))]
    /// The weight while all checks pass.
    pub passing: i64,
    #[serde(rename(serialize = "Warning", deserialize = "warning"))]
    /// The weight while a check warns.
    pub warning: i64,
}

impl Default for WeightsRequest {
    fn default() -> WeightsRequest {
        WeightsRequest {
            passing: 1,
            warning: 1,
        }
    }
}

impl WeightsRequest {
    /// The weights, if they are in range.
    ///
    /// # Errors
    /// Names the range.
    pub fn validate(self) -> Result<Weights, InvalidRequest> {
        match (u16::try_from(self.passing), u16::try_from(self.warning)) {
            (Ok(passing @ 1..), Ok(warning)) => Ok(Weights { passing, warning }),
            _ => Err(InvalidRequest(
                "Invalid Weights: Passing must be 1 to 65535 and Warning 0 to 65535".to_owned(),
            )),
        }
    }
}

/// Mesh settings in a request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ConnectRequest {
    #[serde(rename(serialize = "Native", deserialize = "native"))]
    /// Whether it supports mutual TLS natively.
    pub native: bool,
    #[serde(rename(deserialize = "sidecarservice"), skip_serializing)]
    /// A proxy to be registered with the service; see [`super::sidecar`].
    pub sidecar_service: Option<serde_json::Value>,
}
