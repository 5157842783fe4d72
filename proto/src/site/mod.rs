//! A site: the hosts of a datacenter, and the services that run on them.
//!
//! `description` is what the operator wants, and `state` what the cluster keeps of it, with the
//! reports of the hosts. `upstream` reads the calls out of a unit's settings, and `calls` turns them
//! into intentions.

mod calls;
mod description;
mod state;
mod upstream;

pub use calls::{Call, changed_intentions};
pub use description::{Description, Placement, Settings, Unit, UnitKind};
pub use state::{HostState, Installed, REVISIONS_MAX, Revision, Site, SiteChange, Stage};
pub use upstream::Upstream;
