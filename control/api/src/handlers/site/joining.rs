//! `/v1/site/invitation/…` and `/v1/site/join/…`: admits a host with a secret that expires.
//!
//! An invitation is a token that may read the gossip key. The host exchanges it for the tokens of a
//! client agent, which then gets its certificate from the servers.

use std::sync::Arc;
use std::time::Duration;

use callboard_cluster::acl::seed;
use callboard_common::responses::site::{Invitation, NodeTokens};
use callboard_proto::Index;
use callboard_proto::acl::rows::{NodeIdentityRow, PolicyRow, Sources, TemplatedRow};
use callboard_proto::acl::templates::Template;
use callboard_proto::site::{HostState, SiteChange};
use callboard_proto::text::Text;
use callboard_registry::{AclCommand, Registry, Write};

use super::tokens::Tokens;
use super::write::{self, Change};
use crate::request::call::Call;
use crate::response::reply::{Failure, Response, json};

const INVITATION_LIFETIME: Duration = Duration::from_secs(3600);
const POLICY: &str = "callboard-join";

pub(super) async fn invite(call: &Call<'_>) -> Result<Response, Failure> {
    let datacenter = write::datacenter(call)?;
    let host = write::host_name(call);

    let decide = |registry: &Registry| {
        let site = write::applied(registry, &datacenter)?;
        if !site.description.hosts.contains_key(&host) {
            let text = format!("the site of {datacenter} has no host {host:?}");
            return Err(Failure::NotFound(text));
        }

        let mut tokens = Tokens::new(call.api);
        let rights = Sources {
            policies: vec![policy(registry, &mut tokens)],
            ..Sources::default()
        };
        let description = format!("Invitation of {host}.{datacenter}");
        let token = tokens.create(&description, rights, Some(INVITATION_LIFETIME));

        let mut state = Arc::unwrap_or_clone(site.hosts.get(&host).cloned().unwrap_or_default());
        tokens.delete(state.invitation.replace(token.accessor));
        let invitation = Invitation {
            token: token.secret,
            lifetime_seconds: INVITATION_LIFETIME.as_secs(),
        };
        Ok((change(&host, state, tokens), invitation))
    };
    let invitation = write::change(call, &datacenter, decide).await?;
    Ok(json(&invitation, call.pretty()))
}

/// The id of the policy of invitations, which the first one creates.
fn policy(registry: &Registry, tokens: &mut Tokens<'_>) -> Text {
    if let Some(policy) = registry.acl_policy_named(POLICY) {
        return policy.id.clone();
    }

    let id: Text = uuid::Uuid::new_v4().to_string().into();
    let policy = seed::digested_policy(PolicyRow {
        id: id.clone(),
        name: POLICY.into(),
        description: "For a host that joins with an invitation".into(),
        rules: "keyring = \"read\"\n".into(),
        datacenters: Vec::new(),
        hash: Text::default(),
        created: Index::ZERO,
        modified: Index::ZERO,
    });
    tokens.writes.push(AclCommand::PolicyPut {
        policy: Box::new(policy),
        write: Write::Create,
    });
    id
}

pub(super) async fn join(call: &Call<'_>) -> Result<Response, Failure> {
    let caller = call.access()?.accessor().map(|it| it.to_string());
    let datacenter = write::datacenter(call)?;
    let host = write::host_name(call);

    let decide = |registry: &Registry| {
        let site = registry.site(&datacenter);
        let state = site.and_then(|row| row.site.hosts.get(&host));
        let state = state.filter(|it| it.invitation.is_some() && it.invitation == caller);
        let mut state = Arc::unwrap_or_clone(state.cloned().ok_or_else(|| {
            Failure::Forbidden(format!(
                "Permission denied: this token is no invitation of {host}"
            ))
        })?);

        let mut tokens = Tokens::new(call.api);
        let of_agent = Sources {
            nodes: vec![NodeIdentityRow {
                node: host.as_str().into(),
                datacenter: datacenter.as_str().into(),
            }],
            ..Sources::default()
        };
        let of_dns = Sources {
            templated: vec![TemplatedRow {
                template: Template::Dns.as_str().into(),
                ..TemplatedRow::default()
            }],
            ..Sources::default()
        };
        let agent = tokens.create(&format!("Agent of {host}.{datacenter}"), of_agent, None);
        let dns = tokens.create(&format!("DNS of {host}.{datacenter}"), of_dns, None);

        // A host that joins again was installed anew, and has lost its former tokens.
        tokens.delete(state.invitation.take());
        let accessors = vec![agent.accessor, dns.accessor];
        tokens.delete(std::mem::replace(&mut state.node_tokens, accessors));
        let secrets = NodeTokens {
            agent: agent.secret,
            dns: dns.secret,
        };
        Ok((change(&host, state, tokens), secrets))
    };
    let secrets = write::change(call, &datacenter, decide).await?;
    Ok(json(&secrets, call.pretty()))
}

fn change(host: &str, state: HostState, tokens: Tokens<'_>) -> Change {
    Change {
        site: SiteChange::Host(host.to_owned(), Arc::new(state)),
        tokens: tokens.writes,
    }
}
