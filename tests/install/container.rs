//! The container files: the root of each image is made by its instructions, and started by
//! `chroot`. It has no library.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use callboard_tests::namespace::Namespace;
use callboard_tests::node::START_LIMIT;
use callboard_tests::process::Process;
use callboard_tests::process::succeed;
use callboard_tests::{binaries, wait};

/// An unpacked image.
struct Image {
    file: String,
    root: PathBuf,
}

impl Image {
    fn build(context: &Path, root: PathBuf) -> Image {
        let file = fs::read_to_string(context.join("Containerfile"))
            .expect("the directory has a container file");
        for line in file.lines().filter_map(|line| line.strip_prefix("COPY ")) {
            let words: Vec<&str> = line.split(' ').collect();
            let [options @ .., from, to] = &words[..] else {
                panic!("COPY {line}")
            };
            let to = root.join(to.trim_start_matches('/'));
            fs::create_dir_all(to.parent().expect("a directory"))
                .expect("creating a directory succeeds");
            succeed(
                Command::new("cp")
                    .arg("-r")
                    .arg(context.join(from))
                    .arg(&to),
            );
            for owner in options
                .iter()
                .filter_map(|option| option.strip_prefix("--chown="))
            {
                succeed(Command::new("chown").arg(owner).arg(&to));
            }
        }
        // A container engine adds these files. With glibc linked in, random bytes are read from the
        // devices.
        fs::create_dir(root.join("dev")).expect("creating a directory succeeds");
        succeed(
            Command::new("cp")
                .args(["-a", "/dev/random", "/dev/urandom"])
                .arg(root.join("dev")),
        );
        fs::create_dir(root.join("etc")).expect("creating a directory succeeds");
        fs::write(root.join("etc/hosts"), "127.0.0.1 control\n").expect("writing succeeds");
        let image = Image { file, root };
        assert_eq!(image.instruction("FROM"), "scratch");
        image
    }

    fn instruction(&self, name: &str) -> &str {
        self.file
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .expect("the file has the instruction")
            .trim()
    }

    /// The command that these instructions make together.
    fn command(&self, network: &Namespace, instructions: &[&str]) -> Command {
        let mut command = network.inside(Path::new("chroot"));
        command
            .args(["--userspec", self.instruction("USER")])
            .arg(&self.root);
        for name in instructions {
            command.args(
                serde_json::from_str::<Vec<String>>(self.instruction(name))
                    .expect("a list of words"),
            );
        }
        command
    }
}

#[test]
#[ignore = "needs root and the packages: cargo verify long packages"]
fn long_the_images_run_without_any_library() {
    let packages = binaries::packages();
    let folder = tempfile::tempdir().expect("creating a temporary directory succeeds");
    let network = Namespace::make("container");
    let build = |name: &str| {
        Image::build(
            &packages.join("container").join(name),
            folder.path().join(name),
        )
    };
    let control = build("callboard");
    let sidecar = build("callboard-sidecar");
    let start = |image: &Image| {
        let mut command = image.command(&network, &["ENTRYPOINT", "CMD"]);
        let process = Process::start(command.env("CALLBOARD_HTTP_ADDR", "control:8500"));
        process.line(START_LIMIT);
        process
    };
    let stop = |mut process: Process| {
        process.terminate();
        assert!(process.wait(START_LIMIT).success(), "{}", process.stderr());
    };
    let node = start(&control);
    succeed(&mut control.command(&network, &["HEALTHCHECK CMD"]));
    for line in [
        "kv put greeting hello",
        "services register -name registry -port 8500",
    ] {
        succeed(
            control
                .command(&network, &["ENTRYPOINT"])
                .args(line.split(' ')),
        );
    }
    stop(node);
    let running = [start(&sidecar), start(&control)];
    let mut call = network.inside(Path::new("curl"));
    call.args([
        "-s",
        "--noproxy",
        "",
        "-x",
        "127.0.0.1:9100",
        "http://registry.service.consul/v1/kv/greeting?raw",
    ]);
    wait::until_true("the stored key through the sidecar", START_LIMIT, || {
        call.output().expect("starting curl succeeds").stdout == b"hello"
    });
    running.into_iter().for_each(stop);
}
