//! Any bytes as a snapshot archive: they are refused, or the state is valid, accepts commands and
//! can be written again.
//!
//! Random bytes fail at the first checksum, so the first byte selects what the others are: a whole
//! archive, its files with correct checksums, or changes to the files of a valid archive.
#![no_main]

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use callboard_proto::coordinate::Coordinate;
use callboard_proto::session::{SessionBehavior, SessionRow};
use callboard_proto::text::Text;
use callboard_proto::{Index, Instance, InstanceId, Node, NodeName, ServiceName};
use flate2::Compression;
use flate2::write::GzEncoder;
use libfuzzer_sys::fuzz_target;
use ring::digest::{SHA256, digest};

use callboard_registry::{
    AutopilotCommand, AutopilotSettings, ChangedTopics, Command, KvCondition, NodeCoordinate,
    NodeUpdate, QueryBody, QueryCommand, Registration, Registry, snapshot,
};

static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut registry = Registry::default();
    commands()
        .into_iter()
        .for_each(|command| drop(registry.apply(command, &mut ChangedTopics::default())));
    registry.verify().expect("the example is valid");
    bytes(&registry)
});

fuzz_target!(|input: &[u8]| {
    let Some((kind, input)) = input.split_first() else {
        return;
    };
    match kind % 4 {
        0 => read(input),
        1 => read(&pack(
            br#"{"ID":"a","Index":1,"Size":1,"Format":3,"Version":"1"}"#,
            input,
        )),
        2 => read(&pack(input, &VALID)),
        _ => {
            let mut state = VALID.clone();
            for change in input.chunks_exact(3) {
                let place = usize::from(u16::from_le_bytes([change[0], change[1]])) % state.len();
                state[place] = change[2];
            }
            read(&pack(
                br#"{"ID":"a","Index":1,"Size":1,"Format":3,"Version":"1"}"#,
                &state,
            ));
        }
    }
});

fn read(archive: &[u8]) {
    let mut state = None;
    let read = snapshot::read::<snapshot::SnapshotError>(&mut &*archive, |_, from| {
        state = Some(Registry::read_from(from)?);
        Ok(())
    });
    let (Ok(_), Some(mut registry)) = (read, state) else {
        return;
    };
    snapshot::verify(&mut &*archive).expect("an archive that can be restored is valid");
    // Different bytes may encode the same state; the written form is canonical.
    let written = bytes(&registry);
    let again = Registry::read_from(&mut written.as_slice()).expect("a written state is readable");
    assert_eq!(bytes(&again), written);
    // An index near the maximum leaves no room for further commands.
    if registry.index() > Index(u64::MAX / 2) {
        return;
    }
    for command in commands() {
        registry.apply(command, &mut ChangedTopics::default());
        assert_eq!(registry.verify(), Ok(()));
    }
}

fn bytes(registry: &Registry) -> Vec<u8> {
    let mut bytes = Vec::new();
    registry
        .write_to(&mut bytes)
        .expect("writing to memory succeeds");
    bytes
}

/// Creates an archive with correct checksums.
fn pack(meta: &[u8], state: &[u8]) -> Vec<u8> {
    let sum = |bytes| data_encoding::HEXLOWER.encode(digest(&SHA256, bytes).as_ref());
    let sums = format!("{}  meta.json\n{}  state.bin\n", sum(meta), sum(state));
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, bytes) in [
        ("meta.json", meta),
        ("state.bin", state),
        ("SHA256SUMS", sums.as_bytes()),
    ] {
        let mut header = tar::Header::new_ustar();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, bytes)
            .expect("writing to memory succeeds");
    }
    tar.into_inner()
        .and_then(GzEncoder::finish)
        .expect("writing to memory succeeds")
}

/// Commands that fill most tables: an instance with a proxy, a held lock, a deleted key, a config
/// entry, a query, a coordinate, and autopilot settings.
fn commands() -> Vec<Command> {
    let node = NodeName::parse("n1").expect("the name is valid");
    let instance = Instance {
        id: InstanceId::parse("web-1").expect("the id is valid"),
        service: ServiceName::parse("web").expect("the name is valid"),
        port: 80,
        ..Instance::default()
    };
    let session = SessionRow {
        id: "s".into(),
        name: Text::default(),
        node: node.clone(),
        lock_delay: Duration::from_secs(1),
        behavior: SessionBehavior::Release,
        ttl: Text::default(),
        node_checks: Vec::new(),
        service_checks: Vec::new(),
        created: Index::ZERO,
        modified: Index::ZERO,
    };
    let proxy = Instance {
        id: InstanceId::parse("web-proxy").expect("the id is valid"),
        service: ServiceName::parse("proxy").expect("the name is valid"),
        kind: "connect-proxy".into(),
        proxy: r#"{"DestinationServiceName":"web"}"#.into(),
        ..Instance::default()
    };
    let registered = |instance: Instance| {
        Command::Register(Box::new(Registration {
            node: Node {
                name: node.clone(),
                id: "id".into(),
                address: "127.0.0.1".into(),
                ..Node::default()
            },
            node_update: NodeUpdate::Put,
            instance: Some(instance.into()),
            checks: Vec::new(),
            checks_replace: false,
        }))
    };
    let query =
        r#"{"ID":"00000000-0000-4000-8000-000000000000","Name":"q","Service":{"Service":"web"}}"#;
    let place = NodeCoordinate {
        node: node.clone(),
        segment: Text::default(),
        coordinate: Coordinate::default(),
    };
    let set = |key: &str, condition| Command::KvSet {
        key: key.into(),
        value: Arc::from(*b"v"),
        flags: 7,
        condition,
    };
    vec![
        registered(instance),
        registered(proxy),
        Command::SessionCreate(Box::new(session)),
        set("gone", KvCondition::Always),
        Command::KvDelete {
            key: "gone".into(),
            cas: None,
        },
        set(
            "lock",
            KvCondition::Acquire {
                session: "s".into(),
                seen: Index(u64::MAX),
            },
        ),
        Command::Query(QueryCommand::Create(QueryBody(query.into()))),
        Command::SetCoordinates(vec![place]),
        Command::Autopilot(AutopilotCommand::Begin(AutopilotSettings::default())),
        Command::ConfigSet {
            body: r#"{"Kind":"service-defaults","Name":"web","Protocol":"http"}"#.into(),
            cas: None,
        },
    ]
}
