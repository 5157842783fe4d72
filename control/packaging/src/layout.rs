//! Lays out the files of a program as a Debian package, and makes its image of them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::package::{Package, VERSION};
use crate::programs::Programs;
use crate::system::{empty, output, write};
use crate::target::architecture_of;
use crate::{image, image_context, licences};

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

impl Package {
    /// Builds the Debian package of this program in `out`, and returns its path. Its files stay in
    /// `out/NAME`, and the build context of its container image in `out/container/NAME`.
    pub(crate) fn assemble(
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
        image_context::write_for(self, &bytes, &root, target, out)?;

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
        let unit = self
            .installed_unit()
            .replace("/usr/local/bin/", "/usr/bin/");
        let path = format!("usr/lib/systemd/system/{}.service", self.name);
        write(root, &path, unit.as_bytes(), 0o644)?;

        // `postinst` copies it. As a conffile it would stop upgrades with a question, once
        // `install.sh` of `callboard init` has replaced it.
        let path = format!("usr/share/{}/default-configuration", self.name);
        write(root, &path, self.config.1.as_bytes(), 0o644)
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
    pub(crate) fn image(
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
        image_context::write_for(self, &bytes, &draft, target, out)?;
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
}
