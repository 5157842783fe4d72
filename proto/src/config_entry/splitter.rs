//! `service-splitter`: distributes calls by weight.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::rules::{HeaderModifiers, InvalidEntry, Validator, is_default};
use crate::json::null_as_empty;
use crate::text::non_empty_or;

/// The weighted splits of a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSplitter {
    /// The service.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    /// The splits; their weights add up to 100.
    #[serde(deserialize_with = "null_as_empty")]
    pub splits: Vec<Split>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Arbitrary key-value metadata.
    pub meta: BTreeMap<String, String>,
}

/// One split.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Split {
    /// The percentage of calls, in steps of 0.01.
    pub weight: f64,
    #[serde(skip_serializing_if = "is_default")]
    /// The service; empty for the split one.
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its subset; empty for its default.
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Changes to the request.
    pub request_headers: Option<HeaderModifiers>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Changes to the response.
    pub response_headers: Option<HeaderModifiers>,
}

impl ServiceSplitter {
    /// Rounds weights to steps of 0.01.
    pub(super) fn normalise(&mut self) {
        for split in &mut self.splits {
            split.weight = (split.weight * 100.0).round() / 100.0;
        }
    }

    /// Validates a `service-splitter` entry by itself, before it is stored. Each split sends a
    /// percentage of the calls to a different destination, and the percentages must add up to 100.
    pub(super) fn validate(&self) -> Result<(), InvalidEntry> {
        let validator = Validator::top_level();
        validator.require(!self.splits.is_empty(), "no splits configured")?;

        let mut destinations = BTreeSet::new();
        for (number, split) in self.splits.iter().enumerate() {
            let field_path = format!("Splits[{number}]");
            let validator = Validator::at(&field_path);
            validator.require_default_tenant("Namespace", &split.namespace)?;
            validator.require_default_tenant("Partition", &split.partition)?;
            validator.require(
                (0.0..=100.0).contains(&split.weight),
                "Weight must be 0 to 100",
            )?;

            // A split without `Service` goes to the splitter's own service.
            let service = non_empty_or(&split.service, &self.name);
            let subset = &split.service_subset;
            if !destinations.insert((service, subset)) {
                return validator.fail(format!(
                    "split destination occurs more than once: service={service:?}, \
                     subset={subset:?}"
                ));
            }

            if let Some(headers) = &split.request_headers {
                headers.validate(&format!("{field_path}.RequestHeaders"))?;
            }
            if let Some(headers) = &split.response_headers {
                headers.validate(&format!("{field_path}.ResponseHeaders"))?;
            }
        }

        // A floating-point sum is not exact, so tolerate a difference below 0.01, which is the step
        // to which weights are rounded.
        let sum: f64 = self.splits.iter().map(|split| split.weight).sum();
        if (sum - 100.0).abs() >= 0.01 {
            return validator.fail(format!(
                "the sum of all split weights must be 100, not {sum:.6}"
            ));
        }
        Ok(())
    }
}
