//! The fuzz target for gossip: datagrams and messages over TCP, plain and encrypted.

use std::sync::LazyLock;
use std::time::Instant;

use foca::{AccumulatingRuntime, Foca, PostcardCodec};

use super::broadcast::BroadcastReceiver;
use super::coordinate_probe::CoordinateProbe;
use super::keyring::{Keyring, KeyringOptions};
use super::member_info::{MemberInfo, MemberRole};
use super::member_list::MemberList;
use super::push_pull::{Request, Response};
use super::statement::Statements;
use super::{foca_config, push_pull};

static PLAIN: LazyLock<Keyring> = LazyLock::new(|| keyring(None));
static ENCRYPTED: LazyLock<Keyring> =
    LazyLock::new(|| keyring(Some("MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=")));

fn keyring(key: Option<&str>) -> Keyring {
    Keyring::open(KeyringOptions {
        key,
        ..KeyringOptions::default()
    })
    .expect("the key is valid")
}

fn local() -> MemberInfo {
    let address = ([127, 0, 0, 1], 8301).into();
    MemberInfo {
        name: "n1".to_owned(),
        node_id: String::new(),
        datacenter: "dc1".to_owned(),
        gossip: address,
        rpc: address,
        wan_port: 8302,
        raft_id: 1,
        role: MemberRole::Client,
        incarnation: 1,
    }
}

/// Fuzz target: feeds arbitrary bytes to the decoders of gossip, none of which may panic. The first
/// byte selects the kind of message.
pub fn gossip(input: &[u8]) {
    let Some((kind, bytes)) = input.split_first() else {
        return;
    };
    // A leading 0 marks a message as not encrypted.
    let plain = [&[0], bytes].concat();

    match kind % 6 {
        // A datagram of SWIM.
        0 => {
            let receiver = BroadcastReceiver::default();
            let mut foca = Foca::with_custom_broadcast(
                local(),
                foca_config::config(1),
                foca_config::PeerRng,
                PostcardCodec,
                receiver.clone(),
            );
            // Malformed input is expected here. Only a panic is a fault.
            let _ = foca.handle_data(bytes, &mut AccumulatingRuntime::new());
            receiver.take_new();
        }
        // A probe for coordinates, then a broadcast.
        1 => {
            CoordinateProbe::new(fastrand::Rng::with_seed(1)).receive(bytes, Instant::now());
        }
        2 => BroadcastReceiver::default().receive_local(bytes),
        // A message over TCP without the key, and a plain response.
        3 => {
            assert!(
                ENCRYPTED.decrypt(bytes).is_none(),
                "the bytes are not encrypted"
            );
            // Only a panic is a fault.
            let _ = push_pull::decode::<Response>(&PLAIN, &Statements::new(1, 1), &plain);
        }
        // What members state about themselves, received and then passed on to another member.
        4 => {
            let statements = Statements::new(1, 1);
            statements.receive(bytes);
            statements.of(2);
            let other = Statements::new(3, 1);
            other.receive(&statements.encode());
        }
        // A member list, merged as the gossip task does it.
        _ => {
            let Ok(Request::PushPull(state)) =
                push_pull::decode(&PLAIN, &Statements::new(1, 1), &plain)
            else {
                return;
            };
            let mut members = MemberList::default();
            members.member_up(&local(), Instant::now());
            members.merge(state.rows, Instant::now());
            BroadcastReceiver::default().receive_missed(state.events);

            let receiver = BroadcastReceiver::default();
            let config = foca_config::config(1);
            let mut foca = Foca::with_custom_broadcast(
                local(),
                config,
                foca_config::PeerRng,
                PostcardCodec,
                receiver,
            );
            // Only a panic is a fault.
            let _ = foca.apply_many(
                state.members.into_iter(),
                true,
                &mut AccumulatingRuntime::new(),
            );
        }
    }
}
