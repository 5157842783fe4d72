//! The directories of the container image, which has those of Consul's image beside its own.
//!
//! Only `/var/lib/callboard` is a `VOLUME`. So a mount at `/consul/data` is always the user's, and
//! tells where the data is expected.

use std::path::{Path, PathBuf};

use callboard_cluster::FormerAddress;

use super::error::ConfigError;

/// The image sets this variable.
const VARIABLE: &str = "CALLBOARD_IN_IMAGE";
const MOUNT_TABLE: &str = "/proc/self/mounts";

const OWN_DATA: &str = "/var/lib/callboard";
const CONSUL_DATA: &str = "/consul/data";
const CONSUL_CONFIG: &str = "/consul/config";

/// Whether this process runs in a container of the image.
pub(crate) fn is_in_image() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|value| !value.is_empty())
}

/// A container of the image.
#[derive(Debug, Clone)]
pub(super) struct Image {
    /// Where something is mounted, apart from the root.
    mounts: Vec<PathBuf>,
    /// Whether a node has run in a directory.
    has_data: fn(&Path) -> bool,
}

impl Image {
    /// Returns `None` outside the image.
    pub(super) fn read() -> Result<Option<Image>, ConfigError> {
        if !is_in_image() {
            return Ok(None);
        }

        let table = std::fs::read(MOUNT_TABLE).map_err(|source| ConfigError::Read {
            path: MOUNT_TABLE.into(),
            source,
        })?;
        Ok(Some(Image {
            mounts: mounts(&String::from_utf8_lossy(&table)),
            has_data: |directory| FormerAddress::read(directory).is_some(),
        }))
    }

    /// The directory with configuration files. A mount at `/consul` may lack it.
    pub(super) fn config_dir() -> Option<PathBuf> {
        // One that cannot be examined is read, so that the error is reported.
        let directory = PathBuf::from(CONSUL_CONFIG);
        directory.try_exists().unwrap_or(true).then_some(directory)
    }

    /// Chooses the data directory. `explicit` is that of a flag or variable, and `of_file` that of
    /// the configuration.
    pub(super) fn data_dir<'a>(
        &self,
        explicit: Option<&'a Path>,
        of_file: Option<&'a Path>,
        warnings: &mut Vec<String>,
    ) -> &'a Path {
        let own = Path::new(OWN_DATA);
        let consuls = Path::new(CONSUL_DATA);

        // Consul's image overrides the directory of a file, so files name some that do not exist.
        // And it has a volume at its own directory, even if the user mounts none.
        let named = match explicit {
            Some(directory) if directory != consuls => return directory,
            _ => explicit.or(of_file),
        };
        if let Some(directory) = named.filter(|directory| self.is_mounted(directory)) {
            return directory;
        }

        let chosen = if !self.is_mounted(consuls) {
            own
        } else if (self.has_data)(own) && !(self.has_data)(consuls) {
            warnings.push(format!(
                "the volume at {CONSUL_DATA} stays empty, because {OWN_DATA} has the data of this node"
            ));
            own
        } else {
            consuls
        };

        if let Some(directory) = named.filter(|directory| *directory != consuls) {
            warnings.push(format!(
                "data_dir {} is on no volume; using {}",
                directory.display(),
                chosen.display()
            ));
        }
        chosen
    }

    fn is_mounted(&self, directory: &Path) -> bool {
        std::path::absolute(directory)
            .is_ok_and(|directory| self.mounts.iter().any(|mount| directory.starts_with(mount)))
    }
}

fn mounts(table: &str) -> Vec<PathBuf> {
    let targets = table.lines().filter_map(|line| line.split(' ').nth(1));
    targets
        .filter(|target| *target != "/")
        .map(|target| target.replace("\\040", " ").into())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_mount(target: &str) -> Image {
        let table = format!("overlay / overlay\nvda {OWN_DATA} ext4\nvda {target} ext4\n");
        Image {
            mounts: mounts(&table),
            has_data: |_| false,
        }
    }

    #[test]
    fn the_data_lies_on_the_volume_of_the_user() {
        for (mount, explicit, of_file, expected, warns) in [
            (CONSUL_CONFIG, None, None, OWN_DATA, false),
            (CONSUL_DATA, None, None, CONSUL_DATA, false),
            ("/consul", None, None, CONSUL_DATA, false),
            ("/etc", Some(CONSUL_DATA), None, OWN_DATA, false),
            (CONSUL_DATA, Some("/tmp/c"), None, "/tmp/c", false),
            (CONSUL_DATA, None, Some("/opt/c"), CONSUL_DATA, true),
            ("/a\\040b", None, Some("/a b/c"), "/a b/c", false),
        ] {
            let mut warnings = Vec::new();
            let chosen = with_mount(mount).data_dir(
                explicit.map(Path::new),
                of_file.map(Path::new),
                &mut warnings,
            );

            assert_eq!(chosen, Path::new(expected), "{mount}");
            assert_eq!(!warnings.is_empty(), warns, "{mount}: {warnings:?}");
        }
    }

    #[test]
    fn the_data_of_an_earlier_image_wins_over_an_empty_volume() {
        let image = Image {
            has_data: |directory| directory == Path::new(OWN_DATA),
            ..with_mount(CONSUL_DATA)
        };

        let mut warnings = Vec::new();
        assert_eq!(
            image.data_dir(None, None, &mut warnings),
            Path::new(OWN_DATA)
        );
        assert!(warnings[0].contains("stays empty"));
    }
}
