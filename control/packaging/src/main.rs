//! Builds the Debian packages of the control node and the sidecar, with static binaries that run on
//! every distribution, or their container images.
//!
//! `programs` compiles the binaries, `licences` collects what they link, this file lays out each
//! package, and `image` packs an image. It depends on no other crate of the workspace, and takes
//! manual pages and completion scripts from the binaries themselves.

mod image;
mod licences;
mod programs;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Build callboard.deb and callboard-sidecar.deb with static binaries
#[derive(Debug, Parser)]
#[command(name = "cargo debian")]
struct Arguments {
    /// Directory for the packages
    #[arg(long, value_name = "DIR", default_value = "target/debian")]
    out: PathBuf,
    /// Build the container images as archives, instead of the packages
    #[arg(long)]
    images: bool,
    /// Take the binaries from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Target to build for [default: the host's target]
    #[arg(long, value_name = "TRIPLE")]
    target: Option<String>,
    /// Maintainer of the packages; the default address receives no mail
    #[arg(
        long,
        value_name = "NAME <ADDRESS>",
        default_value = "The Callboard contributors <packages@callboard.invalid>"
    )]
    maintainer: String,
    /// Deprecated; has no effect
    #[arg(long = "no-profile", hide = true)]
    _no_profile: bool,
}

/// The directories with the binaries.
struct Programs {
    packed: PathBuf,
    /// Binaries that run on this machine, to print their manual pages and completion scripts.
    native: PathBuf,
}

/// The content of a package.
struct Package {
    /// The name of the package, of its binary and of its unit.
    name: &'static str,
    /// The crate of the binary.
    source: &'static str,
    /// A summary, and further lines that begin with a space.
    about: &'static str,
    unit: &'static str,
    /// The configuration file: its path and its content.
    config: (&'static str, &'static str),
    /// The user of the service; empty if systemd makes one.
    user: &'static str,
    /// The data that `purge` deletes.
    data: &'static str,
    /// The cache that `purge` deletes: paths, separated by spaces.
    cache: &'static str,
    /// The container file.
    container: &'static str,
}

const PACKAGES: [Package; 2] = [
    Package {
        name: "callboard",
        source: "callboard-control",
        about: "service discovery: control node and command line, compatible with Consul\n A \
                replicated registry of services, health checks and keys, served over\n Consul's \
                HTTP API, DNS and xDS, with a web console.",
        unit: include_str!("../../systemd/callboard.service"),
        config: (
            "etc/callboard/control/callboard.hcl",
            include_str!("../debian/callboard.hcl"),
        ),
        user: "callboard",
        data: "/var/lib/callboard",
        cache: "",
        container: include_str!("../container/callboard.Containerfile"),
    },
    Package {
        name: "callboard-sidecar",
        source: "callboard-sidecar",
        about: "client-side load balancing on local ports, for any language\n A proxy beside an \
                application. It registers the application with Callboard\n or Consul, and \
                balances its calls, with retries and mutual TLS.",
        unit: include_str!("../../../sidecar/systemd/callboard-sidecar.service"),
        config: (
            "etc/callboard/sidecar.toml",
            include_str!("../debian/sidecar.toml"),
        ),
        user: "",
        data: "",
        // For a dynamic user, systemd makes the first a link to the second.
        cache: "/var/cache/callboard-sidecar /var/cache/private/callboard-sidecar",
        container: include_str!("../container/sidecar.Containerfile"),
    },
];

/// The scripts that dpkg runs.
const SCRIPTS: [(&str, &str); 3] = [
    ("postinst", include_str!("../debian/postinst")),
    ("prerm", include_str!("../debian/prerm")),
    ("postrm", include_str!("../debian/postrm")),
];

/// Undoes the umask of the build, and lists the checksums for `dpkg --verify`.
const FINISH: &str = "\
find usr -type f -exec md5sum {} + >DEBIAN/md5sums
sort -k 2 -o DEBIAN/md5sums DEBIAN/md5sums
find . -type d -exec chmod 00755 {} +
find usr/share DEBIAN/md5sums -type f -exec chmod 644 {} +";

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let host = programs::host()?;
    let target = arguments.target.unwrap_or_else(|| host.clone());
    let architecture = architecture_of(&target)?;
    let is_native = architecture == architecture_of(&host)?;
    let packed = match arguments.programs {
        Some(folder) => folder,
        None => programs::build(&target)?,
    };

    if arguments.images {
        for package in &PACKAGES {
            print_path(&package.image(&packed, &target, &arguments.maintainer, &arguments.out)?);
        }
        return Ok(());
    }

    // Binaries for another architecture cannot run here to print their manual pages.
    let native = if is_native {
        packed.clone()
    } else {
        programs::build(&host)?
    };
    let programs = Programs { packed, native };
    for package in &PACKAGES {
        let path = package.assemble(&programs, &target, &arguments.maintainer, &arguments.out)?;
        print_path(&path);
    }
    Ok(())
}

/// Debian's name for the architecture of a target.
fn architecture_of(target: &str) -> Result<&str> {
    Ok(match target.split('-').next().unwrap_or_default() {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "armv7" => "armhf",
        "i686" => "i386",
        "powerpc64le" => "ppc64el",
        "riscv64gc" => "riscv64",
        "s390x" => "s390x",
        _ => bail!("no Debian architecture is known for {target}"),
    })
}

#[expect(clippy::print_stdout, reason = "the result of the command")]
fn print_path(path: &Path) {
    println!("{}", path.display());
}

impl Package {
    /// Builds the Debian package of this program in `out`, and returns its path. Also prepares the
    /// build context of its container image.
    fn assemble(
        &self,
        programs: &Programs,
        target: &str,
        maintainer: &str,
        out: &Path,
    ) -> Result<PathBuf> {
        let name = self.name;
        let architecture = architecture_of(target)?;
        let root = out.join(name);
        empty(&root)?;

        let program = programs.packed.join(name);
        let bytes = fs::read(&program).with_context(|| format!("reading {}", program.display()))?;
        write(&root, &format!("usr/bin/{name}"), &bytes, 0o755)?;
        self.write_unit_and_config(&root)?;
        self.document(target, maintainer, &root)?;
        self.describe(&programs.native.join(name), &root)?;
        // The build context of the image takes its documents from the package.
        self.container_folder(&bytes, &root, out)?;

        self.write_control_files(&root, architecture, maintainer, bytes.len() / 1024)?;
        // The checksums must be taken after the last file is written.
        output(
            Command::new("sh")
                .args(["-e", "-c", FINISH])
                .current_dir(&root),
        )?;

        let path = out.join(format!("{name}_{VERSION}_{architecture}.deb"));
        output(
            Command::new("dpkg-deb")
                .args(["--root-owner-group", "--build"])
                .arg(&root)
                .arg(&path),
        )?;
        Ok(path)
    }

    fn write_unit_and_config(&self, root: &Path) -> Result<()> {
        let unit = self.unit.replace("/usr/local/bin/", "/usr/bin/");
        // The first line is for operators who copy the unit by hand.
        let unit = unit.split_once('\n').map_or(&*unit, |(_, rest)| rest);
        let path = format!("usr/lib/systemd/system/{}.service", self.name);
        write(root, &path, unit.as_bytes(), 0o644)?;

        let (path, text) = self.config;
        // A dynamic systemd user is in no group that could own the file.
        let mode = if self.user.is_empty() { 0o644 } else { 0o640 };
        write(root, path, text.as_bytes(), mode)
    }

    /// Writes the directory `DEBIAN`: what dpkg knows of the package, and the scripts that it runs.
    fn write_control_files(
        &self,
        root: &Path,
        architecture: &str,
        maintainer: &str,
        size_kib: usize,
    ) -> Result<()> {
        let Package { name, about, .. } = self;
        let config = format!("/{}", self.config.0);
        // The scripts call useradd, and the units /bin/kill.
        let control = format!(
            "Package: {name}\nVersion: {VERSION}\nArchitecture: {architecture}\nMaintainer: \
             {maintainer}\nSection: net\nPriority: optional\nDepends: passwd, \
             procps\nInstalled-Size: {size_kib}\nDescription: {about}\n"
        );
        write(root, "DEBIAN/control", control.as_bytes(), 0o644)?;
        write(
            root,
            "DEBIAN/conffiles",
            format!("{config}\n").as_bytes(),
            0o644,
        )?;

        for (script, text) in SCRIPTS {
            let text = text
                .replace("{unit}", &format!("{name}.service"))
                .replace("{user}", self.user)
                .replace("{data}", [self.data, self.cache].join(" ").trim())
                .replace("{name}", name)
                .replace("{config}", &config);
            write(root, &format!("DEBIAN/{script}"), text.as_bytes(), 0o755)?;
        }
        Ok(())
    }

    /// Makes the archive of the container image and returns its path.
    fn image(
        &self,
        programs: &Path,
        target: &str,
        maintainer: &str,
        out: &Path,
    ) -> Result<PathBuf> {
        let draft = out.join("image");
        empty(&draft)?;
        let program = programs.join(self.name);
        let bytes = fs::read(&program).with_context(|| format!("reading {}", program.display()))?;
        self.document(target, maintainer, &draft)?;
        self.container_folder(&bytes, &draft, out)?;
        let path = out.join(format!("{}.tar", self.name));
        image::build(
            &out.join("container").join(self.name),
            self.name,
            architecture_of(target)?,
            &draft,
            &path,
        )?;
        empty(&draft).map(|()| path)
    }

    /// Adds the licences, and the files that Debian's policy asks for.
    fn document(&self, target: &str, maintainer: &str, root: &Path) -> Result<()> {
        let name = self.name;
        let licences = licences::of(self.source, target)?;
        // A reproducible build sets `SOURCE_DATE_EPOCH`, which then dates the changelog.
        let time = std::env::var("SOURCE_DATE_EPOCH")
            .map_or("now".to_owned(), |seconds| format!("@{seconds}"));
        let date = output(Command::new("date").args(["--utc", "-R", "--date", &time]))?;
        let changelog = format!(
            "{name} ({VERSION}) unstable; urgency=medium\n\n  * Build version {VERSION}.\n\n -- \
             {maintainer}  {date}"
        );

        let folder = root.join("usr/share/doc").join(name);
        write(&folder, "copyright", licences.copyright.as_bytes(), 0o644)?;
        for (file, text) in [
            ("changelog", changelog),
            ("third-party-notices", licences.texts),
        ] {
            write(&folder, file, text.as_bytes(), 0o644)?;
            output(
                Command::new("gzip")
                    .args(["--best", "--no-name"])
                    .arg(folder.join(file)),
            )?;
        }

        let overrides = format!(include_str!("../debian/lintian-overrides"), name = name);
        write(
            root,
            &format!("usr/share/lintian/overrides/{name}"),
            overrides.as_bytes(),
            0o644,
        )
    }

    /// Adds the completion scripts and the manual pages, as `program` prints them.
    fn describe(&self, program: &Path, root: &Path) -> Result<()> {
        let name = self.name;
        for (shell, path) in [
            (
                "bash",
                format!("usr/share/bash-completion/completions/{name}"),
            ),
            ("zsh", format!("usr/share/zsh/vendor-completions/_{name}")),
            (
                "fish",
                format!("usr/share/fish/vendor_completions.d/{name}.fish"),
            ),
        ] {
            write(
                root,
                &path,
                output(Command::new(program).args(["completion", shell]))?.as_bytes(),
                0o644,
            )?;
        }

        let pages = root.join("usr/share/man/man1");
        output(Command::new(program).arg("man").arg(&pages))?;
        output(
            Command::new("gzip")
                .args(["--best", "--no-name", "--recursive"])
                .arg(&pages),
        )
        .map(drop)
    }

    /// Writes the build context of the container image.
    fn container_folder(&self, program: &[u8], root: &Path, out: &Path) -> Result<()> {
        let folder = out.join("container").join(self.name);
        write(&folder, "Containerfile", self.container.as_bytes(), 0o644)?;
        write(&folder, self.name, program, 0o755)?;
        output(
            Command::new("cp")
                .arg("-rT")
                .arg(root.join("usr/share/doc"))
                .arg(folder.join("doc")),
        )?;
        if !self.data.is_empty() {
            // An empty image has no program that could create it.
            fs::create_dir_all(folder.join("data"))
                .context("creating the data directory of the image")?;
        }
        Ok(())
    }
}

/// Removes a directory with its contents, if it exists.
fn empty(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)
            .with_context(|| format!("emptying {}", directory.display()))?;
    }
    Ok(())
}

/// Writes a file of the package.
fn write(root: &Path, path: &str, bytes: &[u8], mode: u32) -> Result<()> {
    let path = root.join(path);
    let written = path
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(&path, bytes));
    let written = written.and_then(|()| fs::set_permissions(&path, Permissions::from_mode(mode)));
    written.with_context(|| format!("writing {}", path.display()))
}

/// The standard output of a command that succeeds.
fn output(command: &mut Command) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("starting {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
