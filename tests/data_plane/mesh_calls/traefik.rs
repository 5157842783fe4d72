//! The blocks of the page about Traefik, at a client agent with access control.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use callboard_tests::backend::Backend;
use callboard_tests::http::Http;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::tools;

use super::stage::{Stage, until_ends_with, until_greeted};
use super::visibility::until_shown;

fn block(language: &str) -> &'static str {
    let page = include_str!("../../../sidecar/docs/edge.md");
    let (_, section) = page.split_once("## Use Traefik instead").unwrap();
    section
        .split("```")
        .find_map(|part| part.strip_prefix(language))
        .unwrap()
}

/// Starts Traefik with these settings, and returns it with its port for requests from outside.
fn traefik(stage: &Stage, folder: &Path, settings: &str) -> (Process, Http) {
    let outside = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let file = folder.join("traefik.yml");
    let settings = settings
        .replace("127.0.0.1:8500", &stage.http.address.to_string())
        .replace("0.0.0.0:8000", &outside.to_string());
    std::fs::write(&file, settings).unwrap();

    let process = Process::start(
        Command::new(tools::TRAEFIK.program())
            .arg("--configFile")
            .arg(file)
            .env("CONSUL_HTTP_TOKEN", stage.token("traefik").unwrap()),
    );
    (process, Http::new(outside))
}

fn sidecar_settings(application: u16) -> String {
    block("toml")
        .replace("8080", &application.to_string())
        .replace("0.0.0.0:21000", "127.0.0.1:0")
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn traefik_reaches_the_service_of_a_sidecar() {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let settings = sidecar_settings(stage.application("http"));
    let _sidecar = stage.sidecar("users", &settings).ready();
    let (_traefik, outside) = traefik(&stage, folder.path(), block("yaml"));

    let get = |path| outside.request("GET", path, b"");
    until_ends_with("a denial", "403", || {
        Ok(get("/users/7")?.status.to_string())
    });
    let _ = stage.http.put("/v1/config", block("json")).ok();
    until_greeted("the allowed request", || Ok(get("/users/7")?.text()));
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn failures_of_traefik_are_shown_under_its_identity() {
    failures_are_shown(true, "traefik");
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn failures_of_traefik_without_the_mesh_are_shown_as_outside() {
    failures_are_shown(false, "(outside)");
}

/// All requests get the status 500.
fn failures_are_shown(mesh: bool, caller: &str) {
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let _ = stage.http.put("/v1/config", block("json")).ok();
    let application = Backend::start("");
    application.set_status(500);

    let settings = sidecar_settings(application.address.port())
        .replace("mesh = true", &format!("mesh = {mesh}"));
    let _sidecar = stage.sidecar("users", &settings).ready();
    let settings = block("yaml")
        .replace("Aware: true", &format!("Aware: {mesh}"))
        .replace("Default: true", &format!("Default: {mesh}"));
    let (_traefik, outside) = traefik(&stage, folder.path(), &settings);
    let status = || Ok(outside.request("GET", "/users/7", b"")?.status.to_string());
    until_ends_with("the route", "500", status);

    let call = || {
        for _ in 0..6 {
            assert_eq!(outside.get("/users/7").status, 500);
        }
    };
    let problem = "users: 100% of calls fail";
    let parts = [problem, &format!("{caller} users 0%"), "GET /users/* 0%"];
    until_shown(&stage, "top users", &parts, call);
    let parts = [
        &format!("fail service {problem}"),
        "status 500 on GET /users/*",
    ];
    until_shown(&stage, "doctor", &parts, call);
    until_shown(&stage, "calls users", &[caller, "GET /users/* 500"], call);
}
