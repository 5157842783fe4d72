//! The Containerfile that builds from the sources describes the images of `cargo images`.

const FROM_SOURCES: &str = include_str!("../../Containerfile");

#[test]
fn the_last_stages_equal_the_files_of_the_images() {
    for (name, file) in [
        (
            "callboard",
            include_str!("../../container/callboard.Containerfile"),
        ),
        (
            "callboard-sidecar",
            include_str!("../../container/sidecar.Containerfile"),
        ),
    ] {
        let start = format!("FROM scratch AS {name}\n");
        let stage = FROM_SOURCES
            .split("\n\n")
            .find_map(|stage| stage.strip_prefix(&start))
            .expect(&start);
        let with_own_context = stage
            .replace("--from=build ", "")
            .replace(&format!("/out/container/{name}/"), "");

        let (_comment, expected) = file.split_once("FROM scratch\n").unwrap();
        assert_eq!(with_own_context.trim(), expected.trim());
    }
}

/// Cargo reads the manifests of all members, also of those that it does not build.
#[test]
fn the_context_has_every_member_of_the_workspace() {
    let ignored = include_str!("../../../../.dockerignore");
    let (_, rest) = include_str!("../../../../Cargo.toml")
        .split_once("members = [")
        .unwrap();
    let (members, _) = rest.split_once(']').unwrap();

    for member in members.split('"').skip(1).step_by(2) {
        let exception = format!("!{}", member.split('/').next().unwrap());
        assert!(
            ignored.lines().any(|line| line == exception),
            "add {exception} to .dockerignore"
        );
    }
}
