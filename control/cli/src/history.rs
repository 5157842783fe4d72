//! What `history`, `diff`, `rollback` and `purge` do, for keys and for config entries.

use callboard_common::responses::history::{RolledBack, VersionAction, VersionShown};
use clap::Args;
use serde_json::Value;

use crate::client::{Api, Target, decode};
use crate::confirm::Consent;
use crate::error::{CommandResult, Failure, Kind, PROBLEMS_FOUND};
use crate::flags::ListFlag;
use crate::output::{cells, pretty, print_line, print_note, table, write, write_value};
use crate::unified_diff::{self, Compared};

const OF_KEYS: &str = "/v1/history/kv/";
const READING: &str = "Error reading the history";

#[derive(Debug, Args)]
pub(crate) struct Listing {
    /// Print the value of this version
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// List what is deleted and can be restored
    #[arg(long, conflicts_with = "version")]
    deleted: bool,
    #[command(flatten)]
    shape: ListFlag,
}

#[derive(Debug, Args)]
pub(crate) struct Span {
    /// The older version [default: the one before -to]
    #[arg(long, value_name = "VERSION")]
    from: Option<u64>,
    /// The newer version [default: the newest]
    #[arg(long, value_name = "VERSION")]
    to: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct Purging {
    /// Purge only this version; may be repeated
    #[arg(long, value_name = "VERSION")]
    version: Vec<u64>,
    #[command(flatten)]
    consent: Consent,
}

/// The versions of a key, a prefix or a config entry.
pub(crate) struct History {
    api: Api,
    route: &'static str,
    name: String,
}

impl History {
    pub(crate) fn of_key(api: Api, key: &str) -> History {
        History {
            api,
            route: OF_KEYS,
            name: key.to_owned(),
        }
    }

    pub(crate) fn of_entry(api: Api, kind: &str, name: &str) -> History {
        let name = if kind.is_empty() {
            String::new()
        } else {
            format!("{kind}/{name}")
        };
        History {
            api,
            route: "/v1/history/config/",
            name,
        }
    }

    /// Lists the versions of a key or config entry, or with `-deleted` the deletions. With
    /// `-version`, prints that one version.
    pub(crate) async fn show(&self, listing: &Listing) -> CommandResult {
        let versions = match listing.version {
            // As data, one version is a list of one; as text, it is only its value.
            Some(version) if listing.shape.is_data() => vec![self.version(version).await?],
            Some(version) => return self.print_value(version).await.map(|()| 0),
            None if listing.deleted => {
                let target = self.target(None).flag("deleted", true);
                self.api.json(READING, target).await?
            }
            None => {
                self.print_purges().await?;
                self.versions().await?
            }
        };

        if listing.shape.is_data() {
            let name = |row: &VersionShown| {
                if listing.deleted {
                    row.key.to_string()
                } else {
                    row.version.to_string()
                }
            };
            listing.shape.print(&versions, versions.iter().map(name))?;
            return Ok(0);
        }

        let subject = if listing.deleted { "Deleted" } else { "Change" };
        let mut lines = vec![cells(["Version", "Time", subject, "Token"])];
        lines.extend(versions.iter().map(|row| line(row, listing.deleted)));
        write(table(&lines).as_bytes()).map(|()| 0)
    }

    async fn print_value(&self, version: u64) -> Result<(), Failure> {
        let Some((value, _)) = self.value(version).await? else {
            let text = format!("version {version} is a deletion, without a value");
            return Err(Failure::new(Kind::NotFound, text));
        };
        write_value(&[&value[..], b"\n"].concat())
    }

    /// Compares two versions.
    pub(crate) async fn diff(&self, span: &Span) -> CommandResult {
        let versions = self.versions().await?;
        let to = span.to.unwrap_or(versions[0].version);
        let from = span.from.or(versions
            .iter()
            .map(|row| row.version)
            .find(|version| *version < to));
        let from = from.ok_or_else(|| {
            Failure::new(
                Kind::NotFound,
                format!("the history has no version of {:?} before {to}", self.name),
            )
        })?;
        let old = self.value(from).await?;
        let new = self.value(to).await?;
        let [from, to] = [from, to].map(|version| format!("{} (version {version})", self.name));
        Ok(
            if unified_diff::print((&from, old.as_ref()), (&to, new.as_ref()))? {
                PROBLEMS_FOUND
            } else {
                0
            },
        )
    }

    /// Writes an old version again, or restores a deleted tree.
    pub(crate) async fn roll_back(&self, version: Option<u64>, is_tree: bool) -> CommandResult {
        let doing = format!("Error rolling back {}", self.name);
        let response = self
            .api
            .put(&doing, self.target(version).flag("recurse", is_tree), "")
            .await;
        let RolledBack {
            keys,
            version,
            missing,
        } = decode(&doing, &response.map_err(|error| self.with_hint(error))?)?;

        // Version 0 stands for the time before the key or entry existed.
        if version == 0 {
            return print_line(format!(
                "Undid the creation of {}; another rollback restores it",
                self.name
            ))
            .map(|()| 0);
        }
        if !is_tree {
            return print_line(format!("Rolled {} back to version {version}", self.name))
                .map(|()| 0);
        }

        keys.iter()
            .try_for_each(|key| print_line(format!("Restored: {key}")))?;
        if missing > 0 {
            let text =
                format!("the history lacks {missing} of the keys that version {version} deleted");
            return Err(Failure::new(Kind::Partial, text)
                .hint("only a snapshot has them; history.max_size bounds the history"));
        }
        Ok(0)
    }

    /// Permanently deletes some or all old versions of a key or config entry, after a confirmation.
    /// With `is_tree`, it does so for all keys below the prefix.
    pub(crate) async fn purge(&self, is_tree: bool, purge: &Purging) -> CommandResult {
        let of = if is_tree {
            format!("all keys that begin with {:?}", self.name)
        } else {
            self.name.clone()
        };
        let versions: Vec<String> = purge.version.iter().map(u64::to_string).collect();
        let what = if versions.is_empty() {
            "the old versions".to_owned()
        } else {
            format!("version {}", versions.join(", "))
        };

        // Reading the versions also fails for a mistyped name. Otherwise the user could believe
        // that a leaked secret has been purged.
        let has_current = !is_tree && self.versions().await?.iter().any(|version| version.current);
        if has_current && versions.is_empty() {
            print_note(
                "The current value stays. If it is the secret, roll it back first, and purge only \
                 its -version.",
            );
        }

        purge
            .consent
            .require(&format!("Delete {what} of {of} permanently?"))?;
        let target = versions.iter().fold(self.target(None), |target, version| {
            target.maybe("version", Some(version))
        });
        self.api
            .delete("Error purging the history", target.flag("recurse", is_tree))
            .await?;
        print_line(format!("Purged {what} of {of}"))?;
        print_note(
            "Saved snapshots still have the values, and so do the servers' disks until two later \
             checkpoints.",
        );
        Ok(0)
    }

    async fn print_purges(&self) -> Result<(), Failure> {
        let target = self.target(None).flag("purges", true);
        let purges: Vec<VersionShown> = self.api.json(READING, target).await?;
        for purge in purges {
            let versions = purge
                .bytes()
                .map_err(|error| Failure::caused_by(Kind::Failed, READING, &error))?;
            let versions = String::from_utf8_lossy(versions.as_deref().unwrap_or_default());
            let by = if purge.accessor.is_empty() {
                String::new()
            } else {
                format!(" by {} {:?}", purge.accessor, purge.description)
            };
            print_note(format!(
                "Version {versions} purged at {}{by}",
                purge.time.unwrap_or_default()
            ));
        }
        Ok(())
    }

    fn target(&self, version: Option<u64>) -> Target {
        Target::of(self.route, &self.name).maybe(
            "version",
            version.map(|version| version.to_string()).as_deref(),
        )
    }

    /// At least one version, newest first.
    async fn versions(&self) -> Result<Vec<VersionShown>, Failure> {
        let versions: Vec<VersionShown> = self.api.json(READING, self.target(None)).await?;
        if versions.is_empty() {
            let text = format!("the history has no version of {:?}", self.name);
            return Err(self.with_hint(Failure::new(Kind::NotFound, text)));
        }
        Ok(versions)
    }

    async fn version(&self, version: u64) -> Result<VersionShown, Failure> {
        self.api.json(READING, self.target(Some(version))).await
    }

    /// The value of a version, with an entry in indented lines; `None` for a deletion.
    async fn value(&self, version: u64) -> Result<Option<Compared>, Failure> {
        let invalid =
            |error: &dyn std::error::Error| Failure::caused_by(Kind::Failed, READING, error);
        let row = self.version(version).await?;
        let Some(bytes) = row.bytes().map_err(|error| invalid(&error))? else {
            return Ok(None);
        };
        if self.route == OF_KEYS {
            return Ok(Some((bytes, Some(row.flags))));
        }
        let entry: Value = serde_json::from_slice(&bytes).map_err(|error| invalid(&error))?;
        Ok(Some((pretty(&entry)?.into_bytes(), None)))
    }

    fn with_hint(&self, failure: Failure) -> Failure {
        match failure.kind {
            Kind::NotFound if self.route == OF_KEYS => failure.hint(
                "`callboard kv history -deleted` lists deleted keys; `kv rollback -recurse` \
                 restores a tree",
            ),
            _ => failure,
        }
    }
}

fn line(row: &VersionShown, shows_key: bool) -> Vec<String> {
    let change = match row.action {
        _ if shows_key => row.key.to_string(),
        VersionAction::Delete => "deleted".to_owned(),
        VersionAction::Set => format!(
            "{}{}",
            row.change.as_deref().unwrap_or("set"),
            if row.current { " (current)" } else { "" }
        ),
    };
    let token = format!(
        "{} {}",
        if row.accessor.is_empty() {
            "-"
        } else {
            &row.accessor
        },
        row.description
    )
    .trim_end()
    .to_owned();
    vec![
        row.version.to_string(),
        row.time.as_deref().unwrap_or("not recorded").to_owned(),
        change,
        token,
    ]
}
