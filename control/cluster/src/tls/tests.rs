//! Handshakes in memory with generated certificates, and files that change while the node runs.

use std::path::Path;
use std::sync::Arc;

use callboard_common::tls::issue::{
    AuthorityOptions, CertificateOptions, Issued, Role, authority, certificate,
};
use rustls::pki_types::ServerName;
use time::OffsetDateTime;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

fn now() -> OffsetDateTime {
    OffsetDateTime::now_utc()
}

fn an_authority() -> Issued {
    authority(
        &AuthorityOptions {
            common_name: "Test Authority".into(),
            days: 30,
            names: Vec::new(),
        },
        now(),
    )
    .unwrap()
}

fn for_role(role: Role, by: &Issued) -> Issued {
    certificate(&options(role), by, now()).unwrap()
}

fn options(role: Role) -> CertificateOptions {
    CertificateOptions {
        role,
        datacenter: "dc1".into(),
        domain: "consul".into(),
        node: Some("n1".into()),
        names: Vec::new(),
        addresses: Vec::new(),
        days: 1,
        revocation_list: None,
    }
}

/// Writes a CA and a certificate to a directory.
fn files(folder: &Path, by: &Issued, of: &Issued) -> TlsSettings {
    let path = |name: &str| folder.join(name);
    std::fs::write(path("ca.pem"), &by.certificate).unwrap();
    std::fs::write(path("cert.pem"), &of.certificate).unwrap();
    std::fs::write(path("key.pem"), &of.key).unwrap();
    TlsSettings {
        ca_file: Some(path("ca.pem")),
        cert_file: Some(path("cert.pem")),
        key_file: Some(path("key.pem")),
        ..TlsSettings::default()
    }
}

/// The outcome of a handshake on both sides.
async fn handshake(
    client: &Tls,
    server: &Tls,
    name: &str,
) -> (Result<(), String>, Result<(), String>) {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let (near, far) = tokio::io::duplex(1 << 16);
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let client = async {
        let mut stream = TlsConnector::from(client.client_config())
            .connect(name, near)
            .await?;
        stream.write_all(b"x").await?;
        // With TLS 1.3, a rejected client certificate shows only after the handshake.
        stream.read_u8().await.map(|_| ())
    };
    let server_result = async {
        let mut stream = TlsAcceptor::from(server.server_config())
            .accept(far)
            .await?;
        let byte = stream.read_u8().await?;
        stream.write_u8(byte).await?;
        stream.flush().await
    };
    let (client, server_result) = tokio::join!(client, server_result);
    (
        client.map_err(|error: std::io::Error| error.to_string()),
        server_result.map_err(|error| error.to_string()),
    )
}

fn loaded(settings: TlsSettings) -> Arc<Tls> {
    Tls::load(Purpose::InternalRpc, settings).unwrap()
}

#[tokio::test]
async fn both_sides_verify_each_other() {
    let folder = tempfile::tempdir().unwrap();
    let root = an_authority();
    let all = TlsSettings {
        verify_incoming: true,
        verify_outgoing: true,
        verify_server_hostname: true,
        ..files(folder.path(), &root, &for_role(Role::Server, &root))
    };
    let tls = loaded(all);
    assert_eq!(
        handshake(&tls, &tls, "server.dc1.consul").await,
        (Ok(()), Ok(()))
    );
    assert_eq!(
        handshake(&tls, &tls, "n1.server.dc1.consul").await,
        (Ok(()), Ok(()))
    );
    let (client, _) = handshake(&tls, &tls, "server.dc2.consul").await;
    assert!(
        client.unwrap_err().contains("not valid for name"),
        "the name is verified"
    );
}

#[tokio::test]
async fn without_verify_server_hostname_any_name_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let root = an_authority();
    let settings = TlsSettings {
        verify_outgoing: true,
        ..files(folder.path(), &root, &for_role(Role::Server, &root))
    };
    let tls = loaded(settings);
    assert_eq!(
        handshake(&tls, &tls, "other.example").await,
        (Ok(()), Ok(()))
    );
    let folder = tempfile::tempdir().unwrap();
    let other = an_authority();
    let stranger = loaded(files(
        folder.path(),
        &other,
        &for_role(Role::Server, &other),
    ));
    let (client, _) = handshake(&tls, &stranger, "server.dc1.consul").await;
    assert!(
        client.is_err(),
        "another authority's certificate is refused"
    );
}

#[tokio::test]
async fn verify_incoming_rejects_clients_without_a_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let root = an_authority();
    let settings = TlsSettings {
        verify_incoming: true,
        ..files(folder.path(), &root, &for_role(Role::Server, &root))
    };
    let server = loaded(settings);
    let elsewhere = tempfile::tempdir().unwrap();
    let other = an_authority();
    let stranger = loaded(files(
        elsewhere.path(),
        &other,
        &for_role(Role::Client, &other),
    ));
    let (client, server_result) = handshake(&stranger, &server, "server.dc1.consul").await;
    assert!(client.is_err() && server_result.is_err());
}

#[tokio::test]
async fn a_reload_replaces_the_certificate_and_an_invalid_one_is_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let root = an_authority();
    let first = for_role(Role::Server, &root);
    let verifying = TlsSettings {
        verify_outgoing: true,
        ..files(folder.path(), &root, &first)
    };
    let tls = loaded(verifying.clone());
    assert_eq!(tls.reload().unwrap(), Reloaded::Unchanged);
    // A certificate with another key: reported, and the old pair stays in use.
    std::fs::write(
        folder.path().join("cert.pem"),
        &for_role(Role::Server, &root).certificate,
    )
    .unwrap();
    let errors = reload_all(std::slice::from_ref(&tls)).unwrap_err();
    assert!(errors.contains("tls.internal_rpc"), "{errors}");
    assert_eq!(
        handshake(&tls, &tls, "server.dc1.consul").await,
        (Ok(()), Ok(()))
    );
    std::fs::write(folder.path().join("key.pem"), "no key at all").unwrap();
    let errors = reload_all(std::slice::from_ref(&tls)).unwrap_err();
    assert!(
        errors.contains("key.pem contains no PEM private key"),
        "{errors}"
    );
    assert_eq!(
        handshake(&tls, &tls, "server.dc1.consul").await,
        (Ok(()), Ok(()))
    );
    // A new CA: clients that trust only the old one are rejected from now on.
    let elsewhere = tempfile::tempdir().unwrap();
    let old = first;
    let old = loaded(TlsSettings {
        verify_outgoing: true,
        ..files(elsewhere.path(), &root, &old)
    });
    let next = an_authority();
    files(folder.path(), &next, &for_role(Role::Server, &next));
    assert_eq!(tls.reload().unwrap(), Reloaded::Exchanged);
    assert_eq!(
        handshake(&tls, &tls, "server.dc1.consul").await,
        (Ok(()), Ok(()))
    );
    assert!(handshake(&old, &tls, "server.dc1.consul").await.0.is_err());
}

#[test]
fn the_missing_setting_is_named() {
    let check = |settings: TlsSettings, part: &str| {
        let error = Tls::load(Purpose::Https, settings).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    };
    let none = TlsSettings::default();
    check(none.clone(), "tls.https.cert_file is missing");
    check(
        TlsSettings {
            verify_incoming: true,
            ..none.clone()
        },
        "tls.https.ca_file is missing; verify_incoming",
    );
    check(
        TlsSettings {
            cert_file: Some("/nowhere/c.pem".into()),
            ..none.clone()
        },
        "key_file is missing",
    );
    let both = TlsSettings {
        cert_file: Some("/nowhere/c.pem".into()),
        key_file: Some("/nowhere/k.pem".into()),
        ..none
    };
    check(both, "reading /nowhere/c.pem");
}

#[test]
fn keys_are_not_shown() {
    let folder = tempfile::tempdir().unwrap();
    let root = an_authority();
    let tls = loaded(files(folder.path(), &root, &for_role(Role::Server, &root)));
    let shown = format!("{tls:?}");
    assert!(
        shown.contains("cert.pem") && !shown.contains("PrivateKey") && !shown.contains("BEGIN"),
        "{shown}"
    );
}

#[test]
fn a_renewal_outlasts_a_restart_but_not_a_new_key() {
    let folder = tempfile::tempdir().unwrap();
    let root = an_authority();
    let first = for_role(Role::Server, &root);
    let other = for_role(Role::Server, &root);
    let renewal_file = Some(folder.path().join("renewed.pem"));
    let settings = TlsSettings {
        renewal_file,
        ..files(folder.path(), &root, &first)
    };
    let days_left = |all: &[Arc<Tls>]| {
        (first_to_expire(all).unwrap().not_after - now().unix_timestamp() + 3600) / 86_400
    };
    let running = [loaded(settings.clone())];
    let offer = |of: &Issued, role, days, by: &Issued| {
        let new = callboard_common::tls::issue::certificate_for(
            &of.key,
            &CertificateOptions {
                days,
                ..options(role)
            },
            by,
            now(),
        )
        .unwrap();
        renew(&running, new.certificate.as_bytes())
    };
    offer(&first, Role::Server, 9, &root).unwrap();
    for (refused, reason) in [
        (offer(&other, Role::Server, 20, &root), "its key"),
        (offer(&first, Role::Client, 20, &root), "lacks a name"),
        (offer(&first, Role::Server, 5, &root), "valid for longer"),
        (
            offer(&first, Role::Server, 20, &an_authority()),
            "BadSignature",
        ),
    ] {
        assert!(
            refused.as_ref().is_err_and(|text| text.contains(reason)),
            "{refused:?}"
        );
    }
    assert_eq!(
        (days_left(&running), days_left(&[loaded(settings.clone())])),
        (9, 9)
    );
    offer(&first, Role::Server, 99, &root).unwrap();
    assert_eq!(days_left(&running), 30, "the CA expires first");
    files(folder.path(), &root, &other);
    assert_eq!(days_left(&[loaded(settings)]), 1);
}
