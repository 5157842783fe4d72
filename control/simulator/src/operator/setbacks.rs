//! Episodes after which all must be as without them: a restore, a wrong clock, and a lock that is
//! lost just before the leader.

use std::time::Duration;

use callboard_cluster::Restore;
use callboard_cluster::acl::{self, Secret, seed};
use callboard_proto::acl::rows::{Sources, TokenRow};
use callboard_proto::text::Text;
use callboard_registry::{AclCommand, Command, PIECE_MAX, Piece, Restoring, Write};
use tokio::time::sleep;

use super::expectations::Expect;
use super::locks;
use super::site::Site;
use crate::invariants::checkpoint;
use crate::node::{Process, until_all};
use crate::system::{self, millis};

/// How long the operator waits for the response to a command.
const COMMAND_MAX: Duration = Duration::from_secs(30);
/// The service whose certificate the servers issue.
const SERVICE: &str = "web";
const DAY_S: i64 = 24 * 3600;

/// The operator ends the session of a holder. Then the leader dies, or all servers do.
pub(super) async fn lost_lock(site: &Site, expect: &Expect<'_>) -> String {
    expect.a_holder("the last episode").await;
    let Some((leader, at)) = site.leader() else {
        return "no server leads".to_owned();
    };

    let registry = at.cluster.registry();
    let id = registry.kv_get(locks::KEY).map(|key| key.session.clone());
    let destroy = Command::SessionDestroy {
        id: id.unwrap_or_default(),
    };
    at.answer(COMMAND_MAX, at.cluster.propose(destroy)).await;

    let stopped = if fastrand::bool() {
        vec![leader]
    } else {
        site.servers()
    };
    site.stop(&stopped).await;
    format!("a lock is lost, and {} servers restart", stopped.len())
}

/// The registry is saved and restored. In between, a token is revoked and another one is created.
pub(super) async fn restore(site: &Site, expect: &Expect<'_>) -> String {
    let story = "a snapshot is restored".to_owned();
    let at = site.running()[0].process().expect("it runs");
    let revoked = create_token(&at, None).await;
    let saved = checkpoint(&at.cluster.registry());

    let accessors = vec![revoked.clone()];
    write(&at, Command::Acl(AclCommand::TokensDelete { accessors })).await;
    let added = create_token(&at, None).await;
    sleep(millis(0..20_000)).await;

    let restored = async {
        let mut restore = Restore::begin(&at.cluster, saved.len() as u64).await?;
        for piece in saved.chunks(PIECE_MAX) {
            restore.add(Piece(piece.into())).await?;
        }
        let how = Restoring {
            is_own: true,
            revives: false,
        };
        restore.finish(how).await
    };
    let restored = at.answer(COMMAND_MAX, restored).await;
    assert!(restored.is_some(), "{story}: that fails");

    // Long enough for a waiting application to try the lock.
    expect
        .applications_stay(Duration::from_secs(2), &story)
        .await;
    let registry = at.cluster.registry();
    assert!(
        registry.acl_token(&revoked).is_none() && registry.acl_token(&added).is_some(),
        "{story}: that turns the tokens back"
    );
    story
}

/// The time of day is wrong for some seconds, in which a service starts and a server may restart.
pub(super) async fn wrong_clock(site: &Site) -> String {
    let at = site.running()[0].process().expect("it runs");
    let token = create_token(&at, Some(Duration::from_secs(3600))).await;

    let days = [1, 5, 400, 5000][fastrand::usize(..4)] * [1, -1][fastrand::usize(..2)];
    system::set_wall_clock_ahead(days * DAY_S);
    if fastrand::u8(..3) == 0 {
        site.stop(&site.servers()).await;
        site.restore();
    }
    let story = format!("the clocks are {days} days ahead for some seconds");
    let issues = async |at: &Process| {
        let leaf = at.authority.leaf(SERVICE, None, Duration::ZERO);
        at.answer(COMMAND_MAX, leaf).await.is_some()
    };
    let failure = format!("issues no certificate, while {story}");
    until_all(&site.servers(), &failure, issues).await;

    // A write of a token makes the leader look for expired ones.
    let at = site.running()[0].process().expect("it runs");
    create_token(&at, None).await;
    sleep(millis(1000..10_000)).await;
    system::set_wall_clock_ahead(0);

    let failure = format!("issues no valid certificate, after: {story}");
    until_all(&site.servers(), &failure, issues_valid_certificate).await;
    assert!(
        at.cluster.registry().acl_token(&token).is_some(),
        "{story}: that ends a token before its time"
    );
    story
}

async fn issues_valid_certificate(at: &Process) -> bool {
    let leaf = at.authority.leaf(SERVICE, None, Duration::ZERO);
    let Some(leaf) = at.answer(COMMAND_MAX, leaf).await else {
        return false;
    };

    let now = acl::now().as_secs().cast_signed();
    let registry = at.cluster.registry();
    let root = registry.ca_active();
    (leaf.valid_after..leaf.valid_before).contains(&now)
        && root.is_some_and(|root| (root.not_before..root.not_after).contains(&now))
}

/// Returns its accessor.
async fn create_token(at: &Process, lifetime: Option<Duration>) -> Text {
    let secret = Secret::new(&fastrand::u64(..).to_string());
    let now = acl::now();
    let token = Box::new(TokenRow {
        expires: lifetime.map(|lifetime| now + lifetime),
        ..seed::token(&secret, "", Sources::default(), now)
    });

    let accessor = token.accessor.clone();
    let create = AclCommand::TokenPut {
        token,
        write: Write::Create,
    };
    write(at, Command::Acl(create)).await;
    accessor
}

async fn write(at: &Process, command: Command) {
    let written = at.answer(COMMAND_MAX, at.cluster.propose(command)).await;
    assert!(
        written.is_some(),
        "a cluster without faults refuses a write"
    );
}
