//! `service-resolver`: the instances that a service name resolves to, and the failover.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::load_balancer::LoadBalancer;
use super::rules::{InvalidEntry, Validator, is_default};
use crate::api::health::ServiceEntry;
use crate::duration::GoDuration;
use crate::filter::Filter;
use crate::json::null_as_empty;

/// The subsets of the old and the new version in the resolver that a release derives. Within a
/// subset of the user, they follow its name.
pub const RELEASE_SUBSETS: [&str; 2] = ["release-old", "release-new"];

/// How a service name is resolved to instances.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceResolver {
    /// The service.
    pub name: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    /// The default subset; empty for all instances.
    pub default_subset: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// The subsets, by name.
    pub subsets: BTreeMap<String, Subset>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Another service that replaces this one.
    pub redirect: Option<Redirect>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// The failover for a subset without healthy instances; `*` for any subset.
    pub failover: BTreeMap<String, Failover>,
    #[serde(skip_serializing_if = "is_default")]
    /// The connect timeout; 0 for the client's default.
    pub connect_timeout: GoDuration,
    #[serde(skip_serializing_if = "is_default")]
    /// The timeout of a whole request; 0 for the client's default.
    pub request_timeout: GoDuration,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// The load balancing settings.
    pub load_balancer: Option<LoadBalancer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// Locality preferences, as written.
    pub prioritize_by_locality: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Arbitrary key-value metadata.
    pub meta: BTreeMap<String, String>,
}

/// A subset of a service's instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Subset {
    #[serde(skip_serializing_if = "is_default")]
    /// A `?filter=` expression on rows of `/v1/health/service/`; empty for all instances.
    pub filter: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Whether instances in warning are excluded.
    pub only_passing: bool,
}

/// A redirect to another service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Redirect {
    #[serde(skip_serializing_if = "is_default")]
    /// The service; empty for this one.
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
    #[serde(skip_serializing_if = "is_default")]
    /// Its datacenter; empty for this one.
    pub datacenter: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: cluster peering is not supported.
    pub peer: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: sameness groups are not supported.
    pub sameness_group: String,
}

/// The failover for a service without healthy instances.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Failover {
    #[serde(skip_serializing_if = "is_default")]
    /// Another service; empty for this one.
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its subset; empty for its default.
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Other datacenters, in order.
    pub datacenters: Vec<String>,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Complete targets, in order; excludes the four fields above.
    pub targets: Vec<FailoverTarget>,
    #[serde(skip_serializing_if = "Option::is_none")]
    /// How the order is determined.
    pub policy: Option<FailoverPolicy>,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: sameness groups are not supported.
    pub sameness_group: String,
}

/// One failover target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailoverTarget {
    #[serde(skip_serializing_if = "is_default")]
    /// The service; empty for this one.
    pub service: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its subset; empty for its default.
    pub service_subset: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub partition: String,
    #[serde(skip_serializing_if = "is_default")]
    /// `default` or empty.
    pub namespace: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Its datacenter; empty for this one.
    pub datacenter: String,
    #[serde(skip_serializing_if = "is_default")]
    /// Always empty: cluster peering is not supported.
    pub peer: String,
}

/// How the order of targets is determined.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FailoverPolicy {
    #[serde(skip_serializing_if = "is_default")]
    /// `sequential`, `order-by-locality` or empty.
    pub mode: String,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "null_as_empty")]
    /// Regions, in order.
    pub regions: Vec<String>,
}

impl ServiceResolver {
    /// Validates a `service-resolver` entry by itself, before it is stored. References to the
    /// subsets of other services need their entries, so [`super::chain::check`] verifies those.
    pub(super) fn validate(&self) -> Result<(), InvalidEntry> {
        let validator = Validator::top_level();

        for (name, subset) in &self.subsets {
            validator.require_valid_subset_name(name)?;
            // A subset's filter is applied to the items of a `/v1/health/service/` response.
            if let Err(error) = Filter::<ServiceEntry>::parse(&subset.filter) {
                return validator.fail(format!(
                    "Filter of the subset {name:?} is not valid: {error}"
                ));
            }
        }
        // `has_subset` also accepts the empty name, which stands for all instances.
        if !self.has_subset(&self.default_subset) {
            return validator.fail(format!(
                "DefaultSubset {:?} is not a subset",
                self.default_subset
            ));
        }

        if let Some(redirect) = &self.redirect {
            self.validate_redirect(redirect)?;
        }
        // Each key of `Failover` is a defined subset, or `*` for any. It must not be empty.
        for (subset, failover) in &self.failover {
            let is_defined = !subset.is_empty() && self.has_subset(subset);
            if subset != "*" && !is_defined {
                return validator.fail(format!("Failover {subset:?} is not a subset"));
            }
            self.validate_failover(&format!("Failover[{subset:?}]"), failover)?;
        }

        validator.require_not_negative("ConnectTimeout", self.connect_timeout)?;
        validator.require_not_negative("RequestTimeout", self.request_timeout)?;
        if let Some(load_balancer) = &self.load_balancer {
            load_balancer.validate()?;
        }
        Ok(())
    }

    /// Returns whether a subset is defined; the empty name means the whole service and always
    /// exists.
    #[must_use]
    pub fn has_subset(&self, name: &str) -> bool {
        name.is_empty() || self.subsets.contains_key(name)
    }

    /// Returns the failover of a subset: its own, or else the one for `*`.
    pub(super) fn failover_of(&self, subset: &str) -> Option<&Failover> {
        self.failover.get(subset).or_else(|| self.failover.get("*"))
    }

    fn is_self(&self, service: &str) -> bool {
        service.is_empty() || service == self.name
    }

    /// Checks that a subset of this service exists. Subsets of other services are defined in other
    /// entries, so `chain` checks them.
    fn validate_subset_reference(
        &self,
        validator: &Validator<'_>,
        service: &str,
        subset: &str,
    ) -> Result<(), InvalidEntry> {
        if self.is_self(service) && !self.has_subset(subset) {
            return validator.fail(format!("ServiceSubset {subset:?} is not a subset"));
        }
        Ok(())
    }

    /// Checks that a redirect leads to another service, subset or datacenter of this cluster.
    fn validate_redirect(&self, redirect: &Redirect) -> Result<(), InvalidEntry> {
        let validator = Validator::at("Redirect");
        validator.require(
            self.failover.is_empty(),
            "Redirect and Failover exclude each other",
        )?;
        validator.require_default_tenant("Namespace", &redirect.namespace)?;
        validator.require_default_tenant("Partition", &redirect.partition)?;
        validator.refuse_unsupported("Peer", &redirect.peer)?;
        validator.refuse_unsupported("SamenessGroup", &redirect.sameness_group)?;
        if is_default(redirect) {
            return validator.fail("Redirect is empty");
        }

        validator.require(
            redirect.service_subset.is_empty() || !redirect.service.is_empty(),
            "ServiceSubset is defined without Service",
        )?;
        self.validate_subset_reference(&validator, &redirect.service, &redirect.service_subset)?;

        let leads_elsewhere = !self.is_self(&redirect.service)
            || !redirect.datacenter.is_empty()
            || !redirect.service_subset.is_empty();
        validator.require(leads_elsewhere, "a service cannot be redirected to itself")
    }

    /// Validates one value of a resolver's `Failover` map, which says where calls go when a subset
    /// has too few healthy instances. `field_path` is the prefix of error messages.
    fn validate_failover(&self, field_path: &str, failover: &Failover) -> Result<(), InvalidEntry> {
        let validator = Validator::at(field_path);
        validator.require_default_tenant("Namespace", &failover.namespace)?;
        validator.refuse_unsupported("SamenessGroup", &failover.sameness_group)?;

        // Consul has two forms for the destinations: inline fields, or the list `Targets`. Exactly
        // one of them must be used.
        let has_inline_target = !failover.service.is_empty()
            || !failover.service_subset.is_empty()
            || !failover.datacenters.is_empty();
        let has_targets = !failover.targets.is_empty();
        validator.require(
            has_inline_target || has_targets,
            "one of Service, ServiceSubset, Datacenters or Targets is required",
        )?;
        validator.require(
            !(has_inline_target && has_targets),
            "Targets excludes Service, ServiceSubset and Datacenters",
        )?;

        self.validate_subset_reference(&validator, &failover.service, &failover.service_subset)?;
        validator.require(
            !failover.datacenters.iter().any(String::is_empty),
            "found an empty datacenter",
        )?;
        if let Some(policy) = &failover.policy {
            validator.require(
                matches!(
                    policy.mode.as_str(),
                    "" | "sequential" | "order-by-locality"
                ),
                "Policy.Mode is neither sequential nor order-by-locality",
            )?;
        }

        for (number, target) in failover.targets.iter().enumerate() {
            let field_path = format!("{field_path}.Targets[{number}]");
            let validator = Validator::at(&field_path);
            validator.require_default_tenant("Namespace", &target.namespace)?;
            validator.require_default_tenant("Partition", &target.partition)?;
            validator.refuse_unsupported("Peer", &target.peer)?;
            let has_any_field = !is_default(target);
            validator.require(has_any_field, "the target is empty")?;
            self.validate_subset_reference(&validator, &target.service, &target.service_subset)?;
        }
        Ok(())
    }
}
