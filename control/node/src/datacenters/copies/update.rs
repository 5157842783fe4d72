//! The stream of a copy: updates in postcard, each after its length in four bytes.

use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use callboard_cluster::acl::AccessRules;
use callboard_proto::Index;
use callboard_registry::service_copy::{CopiedRow, RowKey};
use serde::{Deserialize, Serialize};

/// The start of the path of a stream; the name of the service follows.
pub(super) const PATH: &str = "/link/copy/";
/// The header by which a datacenter shows that it has the same tokens and policies as the origin.
pub(super) const PROOF: &str = "x-callboard-federation";
/// The longest time without an update.
pub const HEARTBEAT: Duration = Duration::from_secs(5);
/// The largest update, in bytes.
const UPDATE_MAX: usize = 64 * 1024 * 1024;

/// What has changed; the first update of a stream has all rows. Later releases may append fields.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Update {
    pub(super) head: Head,
    pub(super) changed: Vec<CopiedRow>,
    pub(super) removed: Vec<RowKey>,
}

/// What a copy has besides its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) index: Index,
    pub(super) mesh_index: Index,
    pub(super) rules: AccessRules,
}

impl Update {
    pub(super) fn encode(&self) -> Bytes {
        let bytes = postcard::to_allocvec(self).expect("rows are plain data and always encode");
        [
            &u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes(),
            &*bytes,
        ]
        .concat()
        .into()
    }

    /// Takes the first update from a buffer, once it is complete.
    pub(super) fn take(buffer: &mut BytesMut) -> Result<Option<Update>, String> {
        let Some((length, rest)) = buffer.split_first_chunk() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > UPDATE_MAX {
            return Err(format!("the service has more than {UPDATE_MAX} bytes"));
        }
        let Some(bytes) = rest.get(..length) else {
            return Ok(None);
        };
        let update = postcard::from_bytes(bytes).map_err(|error| error.to_string())?;
        buffer.advance(size_of::<u32>() + length);
        if buffer.is_empty() {
            *buffer = BytesMut::new();
        }
        Ok(Some(update))
    }
}
