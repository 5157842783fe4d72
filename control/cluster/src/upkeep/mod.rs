//! Background tasks that look after the registry and this node.

pub(crate) mod certificate_expiry;
pub(crate) mod clock_check;
pub(crate) mod cut_off;
pub(crate) mod decision_expiry;
pub(crate) mod detour_search;
pub(crate) mod hanging_log;
pub(crate) mod history_trim;
pub(crate) mod lock_delays;
pub(crate) mod operator_log;
pub(crate) mod outdated;
pub(crate) mod size_monitor;
pub(crate) mod stalled_restore;
