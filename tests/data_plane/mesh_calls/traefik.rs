//! The blocks of the page about Traefik, at a client agent with access control.

use std::net::SocketAddr;
use std::process::Command;

use callboard_tests::http::Http;
use callboard_tests::port::free_port;
use callboard_tests::process::Process;
use callboard_tests::tools;

use super::stage::{Stage, until_ends_with, until_greeted};

fn block(language: &str) -> &'static str {
    let page = include_str!("../../../sidecar/docs/operation.md");
    let (_, section) = page.split_once("# Traefik in front of the mesh").unwrap();
    section
        .split("```")
        .find_map(|part| part.strip_prefix(language))
        .unwrap()
}

#[test]
#[ignore = "needs Traefik: cargo verify"]
fn traefik_reaches_the_service_of_a_sidecar() {
    let program = tools::TRAEFIK.program();
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::guarded(folder.path(), free_port());
    let settings = block("toml")
        .replace("0.0.0.0:21000", "127.0.0.1:0")
        .replace("8080", &stage.application("http").to_string());
    let _sidecar = stage.sidecar("users", &settings).ready();

    let outside = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let file = folder.path().join("traefik.yml");
    let settings = block("yaml").replace("127.0.0.1:8500", &stage.http.address.to_string());
    std::fs::write(
        &file,
        settings.replace("0.0.0.0:8000", &outside.to_string()),
    )
    .unwrap();
    let token = stage.token("traefik").unwrap();
    let _traefik = Process::start(
        Command::new(program)
            .arg("--configFile")
            .arg(file)
            .env("CONSUL_HTTP_TOKEN", token),
    );

    let get = |path| Http::new(outside).request("GET", path, b"");
    until_ends_with("a denial", "403", || {
        Ok(get("/users/7")?.status.to_string())
    });
    let _ = stage.http.put("/v1/config", block("json")).ok();
    until_greeted("the allowed request", || Ok(get("/users/7")?.text()));
}
