//! New settings for a running sidecar.

use callboard::watch::Catalog;
use callboard_sidecar::{Inherited, Lifecycle, Server, Source};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::common::{Instance, config, get, until, upstream};

#[tokio::test]
async fn a_reload_opens_an_upstream_and_shows_the_settings_in_effect() {
    let instance = Instance::named("api").await;
    let source = Source::Fixed(Catalog::fixed([("api", vec![instance.endpoint("api-1")])]));
    let server = Server::bind(config(Vec::new()), Some(source), Inherited::default());
    let server = server.await.unwrap();
    let admin = server.addresses().admin;

    let stop = CancellationToken::new();
    let (reload, reloads) = mpsc::channel(1);
    let running = tokio::spawn(server.run(Lifecycle {
        reloads,
        ..Lifecycle::until(stop.clone().cancelled_owned())
    }));

    let mut new = config(vec![upstream("api")]);
    new.threads = 2;
    reload.send(new).await.unwrap();
    until(async || get(admin, "x", "/upstreams").await.1.contains("api-1")).await;

    let (_, shown) = get(admin, "x", "/config").await;
    let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["upstreams"][0]["service"], "api");
    assert_eq!(shown["threads"], 1, "that change needs a restart");

    stop.cancel();
    running.await.unwrap().unwrap();
}
