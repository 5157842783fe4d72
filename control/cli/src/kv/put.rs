//! `kv put`.

use callboard::client::KvPut;
use callboard_proto::Index;
use callboard_proto::api::kv::decode_base64;
use clap::Args;
use serde_json::Value;

use super::keys::without_leading_slash;
use crate::client::{ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::data;
use crate::output::print_line;

/// Write a key
#[derive(Debug, Args)]
pub(crate) struct Put {
    /// Write only if the key's ModifyIndex is equal to -modify-index
    #[arg(long)]
    cas: bool,
    /// Expected ModifyIndex, with -cas; 0: the key must not exist
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    modify_index: u64,
    /// Unsigned number for the client's own use
    #[arg(long, default_value_t = 0)]
    flags: u64,
    /// Acquire the lock on the key for -session
    #[arg(long)]
    acquire: bool,
    /// Release the lock on the key for -session
    #[arg(long)]
    release: bool,
    /// Session for -acquire and -release
    #[arg(long, value_name = "ID")]
    session: Option<String>,
    /// The value is given as base64
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    client: ClientFlags,
    /// Key
    key: String,
    /// Value; `-` reads standard input, `@FILE` a file
    #[arg(allow_hyphen_values = true)]
    value: Option<String>,
}

impl Put {
    /// Checks that the flags can be combined.
    fn options(&self) -> Result<KvPut, Failure> {
        let session = self.session.clone().filter(|id| !id.is_empty());
        let wrong = match (self.acquire, self.release, &session) {
            (true, true, _) => Some("Error! Cannot specify both -acquire and -release"),
            (true, _, None) => Some("Error! Missing -session (required with -acquire)"),
            (_, true, None) => Some("Error! Missing -session (required with -release)"),
            _ if self.cas && (self.acquire || self.release) => {
                Some("Error! Cannot specify -cas with a lock")
            }
            _ if self.modify_index > 0 && !self.cas => {
                Some("Error! Cannot specify -modify-index without -cas")
            }
            _ if without_leading_slash(&self.key).is_empty() => Some("Error! Missing KEY argument"),
            _ => None,
        };
        if let Some(wrong) = wrong {
            return Err(Failure::usage(wrong));
        }
        Ok(KvPut {
            flags: self.flags,
            cas: self.cas.then_some(Index(self.modify_index)),
            acquire: session.clone().filter(|_| self.acquire),
            release: session.filter(|_| self.release),
        })
    }
}

/// Runs `kv put`.
pub(crate) async fn run(put: Put) -> CommandResult {
    let how = put.options()?;
    let api = put.client.api()?;
    let key = without_leading_slash(&put.key);
    let mut value = data(put.value.as_deref().unwrap_or_default())?;

    if put.base64 {
        let text = String::from_utf8_lossy(&value).trim().to_owned();
        let decoded = decode_base64(&text);
        value = decoded.map_err(|error| {
            Failure::caused_by(Kind::Usage, "Error! Cannot base64 decode data", &error)
        })?;
    }

    let target = Target::of("/v1/kv/", key)
        .parameter_if("flags", &how.flags.to_string(), how.flags > 0)
        .maybe("cas", how.cas.map(|index| index.to_string()).as_deref())
        .maybe("acquire", how.acquire.as_deref())
        .maybe("release", how.release.as_deref());
    let doing = format!("Error! Could not write data to {key}");
    let done: Value = decode(&doing, &api.put(&doing, target, value).await?)?;

    // The response is only `true` or `false`, so the flags decide what it means.
    let (success_text, failure_text) = match (&how.cas, &how.acquire, &how.release) {
        (_, Some(_), _) => (
            "Success! Lock acquired on:",
            "Error! Did not acquire lock".to_owned(),
        ),
        (_, _, Some(_)) => (
            "Success! Lock released on:",
            "Error! Did not release lock".to_owned(),
        ),
        (Some(_), ..) => (
            "Success! Data written to:",
            format!("Error! Did not write to {key}: CAS failed"),
        ),
        _ => (
            "Success! Data written to:",
            format!("Error! Did not write to {key}"),
        ),
    };
    if done != Value::Bool(true) {
        return Err(Failure::new(Kind::Conflict, failure_text));
    }
    print_line(format!("{success_text} {key}"))?;
    Ok(0)
}
