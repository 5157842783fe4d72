//! Builds an image from its build directory without a container engine: an OCI archive, which
//! `docker load` reads too.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use crate::package::VERSION;
use crate::system::{copy, output, sha256, tar, write};

/// Carries out the container file in `context`: copies its files below `root`, and packs them as
/// `layer`. Returns the settings of the image. Only the instructions that our files use are known.
fn interpret(context: &Path, root: &Path, layer: &Path) -> Result<Value> {
    let mut config = json!({});
    // The paths that `COPY --chown` gives another owner than root, each after that owner.
    let mut owned = Vec::new();

    for line in fs::read_to_string(context.join("Containerfile"))?.lines() {
        let (instruction, rest) = line.split_once(' ').unwrap_or_default();
        let words: Vec<&str> = rest.split(' ').collect();
        match (instruction, &words[..]) {
            ("#", _) | ("FROM", ["scratch"]) => {}
            ("COPY", [flags @ .., from, to]) => {
                let to = format!(".{to}");
                copy(&context.join(from), &root.join(&to))?;
                if let Some((_, owner)) = flags.first().and_then(|flag| flag.rsplit_once(':')) {
                    owned.push((owner.to_owned(), to));
                }
            }
            ("ENV", [pair]) if config["Env"].is_null() => config["Env"] = json!([pair]),
            ("HEALTHCHECK", _) => config["Healthcheck"] = health_check(rest)?,
            ("USER", _) => config["User"] = rest.into(),
            ("VOLUME", _) => config["Volumes"][rest] = json!({}),
            ("EXPOSE", _) => {
                config["ExposedPorts"] = words
                    .iter()
                    .map(|word| (with_protocol(word), json!({})))
                    .collect();
            }
            ("ENTRYPOINT", _) => config["Entrypoint"] = serde_json::from_str(rest)?,
            ("CMD", _) => config["Cmd"] = serde_json::from_str(rest)?,
            _ => bail!("unknown instruction in the container file: {line}"),
        }
    }

    // One run of `tar` sets one owner, so the paths of other owners are appended.
    let excluded = owned.iter().map(|(_, path)| format!("--exclude={path}"));
    output(tar("0", layer, root).args(excluded).args(["--create", "."]))?;
    for (owner, path) in &owned {
        output(tar(owner, layer, root).args(["--append", path]))?;
    }
    Ok(config)
}

/// Docker's field for `HEALTHCHECK`, which OCI reserves and other engines ignore.
fn health_check(arguments: &str) -> Result<Value> {
    let (options, command) = arguments
        .split_once("CMD ")
        .context("HEALTHCHECK lacks CMD")?;
    let mut test: Vec<String> = serde_json::from_str(command)?;
    test.insert(0, "CMD".to_owned());

    let mut check = json!({"Test": test});
    for option in options.split_whitespace() {
        let (field, time) = match option.split_once('=') {
            Some(("--interval", time)) => ("Interval", time),
            Some(("--start-period", time)) => ("StartPeriod", time),
            _ => bail!("unknown option of HEALTHCHECK: {option}"),
        };
        let seconds: u64 = time.trim_end_matches('s').parse()?;
        check[field] = (seconds * 1_000_000_000).into();
    }
    Ok(check)
}

/// A port of `EXPOSE` as OCI names it.
fn with_protocol(port: &str) -> String {
    if port.contains('/') {
        port.to_owned()
    } else {
        format!("{port}/tcp")
    }
}

/// OCI's name for an architecture of Debian.
fn oci_architecture(debian: &str) -> &str {
    match debian {
        "armhf" => "arm",
        "i386" => "386",
        "ppc64el" => "ppc64le",
        same => same,
    }
}

/// Moves a file among the blobs. Returns its descriptor and its new path.
fn blob(layout: &Path, file: &Path, kind: &str) -> Result<(Value, String)> {
    let digest = sha256(file)?;
    let size = file.metadata()?.len();
    let path = format!("blobs/sha256/{digest}");
    fs::rename(file, layout.join(&path))?;
    let kind = format!("application/vnd.oci.image.{kind}");
    Ok((
        json!({"mediaType": kind, "digest": format!("sha256:{digest}"), "size": size}),
        path,
    ))
}

/// Writes the image of the build directory `context` as `archive`. `architecture` is Debian's name,
/// and `draft` a directory for intermediate files.
pub(crate) fn build(
    context: &Path,
    name: &str,
    architecture: &str,
    draft: &Path,
    archive: &Path,
) -> Result<()> {
    let layout = draft.join("layout");
    let file = draft.join("blob");
    fs::create_dir_all(layout.join("blobs/sha256"))?;

    // Each blob names the digests of those before it: the layer, the configuration, the manifest.
    let config = interpret(context, &draft.join("root"), &file)?;
    let (layer, layer_path) = blob(&layout, &file, "layer.v1.tar")?;

    let architecture = oci_architecture(architecture);
    let layers = json!({"type": "layers", "diff_ids": [layer["digest"]]});
    fs::write(
        &file,
        json!({"architecture": architecture, "os": "linux", "config": config, "rootfs": layers})
            .to_string(),
    )?;
    let (config, config_path) = blob(&layout, &file, "config.v1+json")?;

    let kind = "application/vnd.oci.image.manifest.v1+json";
    fs::write(
        &file,
        json!({"schemaVersion": 2, "mediaType": kind, "config": config, "layers": [layer]})
            .to_string(),
    )?;
    let (mut manifest, _) = blob(&layout, &file, "manifest.v1+json")?;

    // `index.json` is the entry point of OCI, and `manifest.json` that of `docker load`.
    let tag = format!("localhost/{name}:{VERSION}");
    manifest["annotations"] =
        json!({"io.containerd.image.name": tag, "org.opencontainers.image.ref.name": tag});
    for (name, contents) in [
        ("oci-layout", json!({"imageLayoutVersion": "1.0.0"})),
        (
            "index.json",
            json!({"schemaVersion": 2, "manifests": [manifest]}),
        ),
        (
            "manifest.json",
            json!([{"Config": config_path, "RepoTags": [tag], "Layers": [layer_path]}]),
        ),
    ] {
        write(&layout, name, contents.to_string().as_bytes(), 0o644)?;
    }

    output(tar("0", archive, &layout).args([
        "--create",
        "oci-layout",
        "index.json",
        "manifest.json",
        "blobs",
    ]))
    .map(drop)
}
