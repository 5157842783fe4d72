//! Writes values of the settings in effect as a settings file has them.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use callboard_proto::duration::GoDuration;
use serde::{Serialize as _, Serializer};

pub(super) fn time<S: Serializer>(time: &Duration, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(&GoDuration::from(*time))
}

pub(super) fn optional_time<S: Serializer>(
    time: &Option<Duration>,
    out: S,
) -> Result<S::Ok, S::Error> {
    optional(&time.map(GoDuration::from), out)
}

pub(super) fn text<S: Serializer>(value: &impl Display, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(value)
}

/// serde would fail on a path that is not UTF-8, which a flag can give.
pub(super) fn path<S: Serializer>(path: &Path, out: S) -> Result<S::Ok, S::Error> {
    out.collect_str(&path.display())
}

pub(super) fn optional_path<S: Serializer>(
    path: &Option<PathBuf>,
    out: S,
) -> Result<S::Ok, S::Error> {
    optional(&path.as_deref().map(Path::display), out)
}

pub(super) fn address_or_off<S: Serializer>(
    address: &Option<SocketAddr>,
    out: S,
) -> Result<S::Ok, S::Error> {
    match address {
        Some(address) => out.collect_str(address),
        None => out.serialize_str("off"),
    }
}

pub(super) fn is_present<S: Serializer, T>(value: &Option<T>, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_bool(value.is_some())
}

pub(super) fn optional<S: Serializer>(
    value: &Option<impl Display>,
    out: S,
) -> Result<S::Ok, S::Error> {
    value.as_ref().map(ToString::to_string).serialize(out)
}

pub(super) fn each<S: Serializer>(values: &[impl Display], out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(values.iter().map(ToString::to_string))
}

/// The largest number means that there is no limit.
pub(super) fn limit<S: Serializer>(limit: &u32, out: S) -> Result<S::Ok, S::Error> {
    (*limit != u32::MAX).then_some(limit).serialize(out)
}

/// 0 means that the sidecar chooses the port.
pub(super) fn port<S: Serializer>(port: &u16, out: S) -> Result<S::Ok, S::Error> {
    match port {
        0 => out.serialize_str("auto"),
        _ => out.serialize_u16(*port),
    }
}
