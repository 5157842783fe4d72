//! The normal form of a target, which rate limits match.

use std::borrow::Cow;

use callboard_proto::enforce::normal_path;
use http::Uri;

/// Returns the target as servers read it: a rule for `/admin` also covers `//admin`, `/%61dmin` and
/// `/x/../admin`.
pub(crate) fn normalized(uri: &Uri) -> Cow<'_, Uri> {
    match normal_path(uri.path(), true) {
        Cow::Borrowed(_) => Cow::Borrowed(uri),
        Cow::Owned(path) => path.parse().map_or(Cow::Borrowed(uri), Cow::Owned),
    }
}
