//! A disk of its own for one process, which can be made to hang: every write waits, as with a dead
//! disk or a storage network that is gone. Reads of what is in memory go on.
//!
//! The disk is a file system in an image file, mounted in a mount namespace that ends with the
//! process. `fsfreeze` stops its writes. This needs root and loop devices.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::needs;

/// Mounts the image `$0` on the directory `$1` and runs the remaining arguments as a program.
const RUN: &str = r#"mount -o loop "$0" "$1" && shift && exec "$@""#;

/// Stops the writes below `$0` until standard input ends, which happens too when the test is
/// killed.
const FREEZE: &str =
    r#"fsfreeze --freeze "$0" && echo frozen && read -r _; fsfreeze --unfreeze "$0""#;

/// The size of the image, which is sparse.
const BYTES: u64 = 256 << 20;

/// A disk that is mounted on a directory for one process at a time.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    folder: PathBuf,
}

impl Disk {
    /// Creates an ext4 image beside `folder`, to be mounted at `folder`. The test [`needs`] root
    /// and loop devices.
    ///
    /// # Panics
    /// When creating the files fails.
    #[must_use]
    pub fn make(folder: &Path) -> Self {
        for name in ["fsfreeze", "mkfs.ext4", "nsenter", "unshare"] {
            needs::program(name);
        }
        needs::root();

        let disk = Self {
            image: folder.with_extension("image"),
            folder: folder.to_path_buf(),
        };
        std::fs::create_dir_all(folder).expect("creating the directory succeeds");
        let image = std::fs::File::create(&disk.image).expect("creating the image succeeds");
        image.set_len(BYTES).expect("a sparse file needs no space");
        let made = Command::new("mkfs.ext4")
            .arg("-q")
            .arg(&disk.image)
            .output()
            .expect("starting the program succeeds");
        assert!(
            made.status.success(),
            "mkfs.ext4: {}",
            String::from_utf8_lossy(&made.stderr)
        );

        // Being root does not suffice to mount an image, so a trial finds out.
        let tried = disk
            .inside(Path::new("true"))
            .output()
            .expect("starting the program succeeds");
        if !tried.status.success() {
            let reason = String::from_utf8_lossy(&tried.stderr);
            needs::unavailable(&format!("loop devices ({})", reason.trim()));
        }

        disk
    }

    /// Returns a command that runs a program with the disk. Its process id is that of the program.
    #[must_use]
    pub fn inside(&self, program: &Path) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-c", RUN]);
        command.arg(&self.image).arg(&self.folder).arg(program);
        command
    }
}

/// Makes every write of a process to its disk wait until the returned value is dropped. The process
/// cannot end meanwhile.
///
/// # Panics
/// When the process has no disk of its own on `folder`.
#[must_use]
pub fn hang(process: u32, folder: &Path) -> Hanging {
    let mut command = Command::new("nsenter");
    command
        .args([
            "--mount",
            "--target",
            &process.to_string(),
            "sh",
            "-c",
            FREEZE,
        ])
        .arg(folder);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("starting the program succeeds");
    let output = child.stdout.take().expect("standard output is piped");

    // From here on, dropping the value lets the writes go on.
    let hanging = Hanging(child);
    let mut line = String::new();
    let read = BufReader::new(output).read_line(&mut line);
    assert!(
        read.is_ok() && line == "frozen\n",
        "freezing {} failed",
        folder.display()
    );
    hanging
}

/// A disk whose writes wait.
#[derive(Debug)]
pub struct Hanging(Child);

impl Drop for Hanging {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        // An error means that the program has ended already.
        let _ = self.0.wait();
    }
}
