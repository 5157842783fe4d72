//! Reads policies, roles, auth methods, binding rules and tokens, and matches the tokens of two
//! registries.

use std::collections::HashMap;

use callboard_common::target::Target;
use callboard_proto::acl::rows::{ANONYMOUS, MANAGEMENT};
use callboard_proto::api::acl::HIDDEN;
use callboard_proto::rfc3339;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use crate::document::{RegistryContents, RowKind};
use crate::error::Error;
use crate::json::{kept, rows, text, without};
use crate::remote::{Remote, decode, found};

/// The prefix of the ids of built-in policies and tokens.
const BUILT_IN: &str = "00000000-0000-0000-0000-0000000000";
/// The fields by which a token or a role gets its permissions.
const LINKED: [&str; 5] = [
    "Policies",
    "Roles",
    "ServiceIdentities",
    "NodeIdentities",
    "TemplatedPolicies",
];
/// The fields of each kind of object that are copied, apart from its links.
const ROLE_FIELDS: [&str; 3] = ["ID", "Name", "Description"];
const POLICY_FIELDS: [&str; 5] = ["ID", "Name", "Description", "Rules", "Datacenters"];
const AUTH_METHOD_FIELDS: [&str; 7] = [
    "Name",
    "Type",
    "DisplayName",
    "Description",
    "MaxTokenTTL",
    "TokenLocality",
    "Config",
];
const BINDING_RULE_FIELDS: [&str; 7] = [
    "ID",
    "AuthMethod",
    "Description",
    "BindType",
    "BindName",
    "BindVars",
    "Selector",
];
const TOKEN_FIELDS: [&str; 6] = [
    "AccessorID",
    "SecretID",
    "Description",
    "Local",
    "ExpirationTime",
    "AuthMethod",
];
const DOING: &str = "reading access control";

/// What a client's token may see. A registry omits rows that the token may not read, and Consul
/// does not always say so.
pub(crate) enum Rights {
    /// Access control is disabled.
    Unchecked,
    /// The token has the policy `global-management`.
    Management { accessor: String, secret: String },
    /// Rows may be hidden.
    Limited,
}

/// Finds out whether the client's token sees every row of a cluster, which silently omits those
/// that a token may not read. With access control, that is taken as certain only if the token has
/// `global-management`, and none but built-in policies.
pub(crate) async fn rights(remote: &Remote) -> Result<Rights, Error> {
    let response = remote
        .ask(Method::GET, Target::new("/v1/acl/token/self"), "")
        .await?;
    let token: Value = match response.status {
        // Status 401 says that access control is disabled.
        StatusCode::UNAUTHORIZED => return Ok(Rights::Unchecked),
        StatusCode::FORBIDDEN => return Ok(Rights::Limited),
        _ => decode(DOING, &response.success(DOING)?)?,
    };

    // The policies of its roles count too. A token that may not read a role is limited.
    let mut policies = rows(token["Policies"].clone());
    for role in rows(token["Roles"].clone()) {
        match remote
            .json::<Value>(DOING, Target::of("/v1/acl/role/", &text(&role, "ID")))
            .await
        {
            Err(failure) if failure.is_denial() => return Ok(Rights::Limited),
            role => policies.extend(rows(role?["Policies"].clone())),
        }
    }

    // A further policy can deny what `global-management` allows.
    let manages =
        policies.iter().any(|link| link["ID"] == MANAGEMENT) && policies.iter().all(is_built_in);
    Ok(if manages {
        Rights::Management {
            accessor: text(&token, "AccessorID"),
            secret: text(&token, "SecretID"),
        }
    } else {
        Rights::Limited
    })
}

/// Reads the access control of one registry. An object is read again only when it has changed, also
/// after a failure.
pub(crate) struct AccessReader<'a> {
    remote: &'a Remote,
    /// By path: an object's entry in its list, and the whole object as of that entry.
    whole: HashMap<String, (Value, Value)>,
}

impl<'a> AccessReader<'a> {
    pub(crate) fn new(remote: &'a Remote) -> Self {
        Self {
            remote,
            whole: HashMap::new(),
        }
    }

    /// Adds the objects of access control to `contents`, and notes those that cannot be read.
    pub(crate) async fn read(&mut self, contents: &mut RegistryContents) -> Result<(), Error> {
        match rights(self.remote).await? {
            Rights::Unchecked => return Ok(()),
            Rights::Management { .. } => {}
            Rights::Limited => {
                contents.lose(
                    "rows that the token may not read; use one with only the policy \
                     global-management",
                );
            }
        }

        // Tokens are read first, so that the policies and roles of a new token are found too.
        let tokens = match self.list("tokens").await {
            Err(failure) if failure.is_denial() => {
                contents.lose(format!("policies, roles and tokens: {failure}"));
                return Ok(());
            }
            tokens => tokens?,
        };
        contents.has_acl = true;
        self.add_tokens(tokens, contents).await?;

        for role in self.list("roles").await? {
            contents.put(
                RowKind::Role,
                text(&role, "Name"),
                linked(&role, &ROLE_FIELDS),
            );
        }

        // The lists of policies and auth methods lack their rules and their settings.
        let mut policies = self.list("policies").await?;
        policies.retain(|policy| !is_built_in(policy));
        for policy in self.read_whole("policy", "ID", policies).await? {
            contents.put(
                RowKind::Policy,
                text(&policy, "Name"),
                kept(&policy, &POLICY_FIELDS),
            );
        }
        let methods = self.list("auth-methods").await?;
        for method in self.read_whole("auth-method", "Name", methods).await? {
            let row = kept(&method, &AUTH_METHOD_FIELDS);
            contents.put(RowKind::AuthMethod, text(&method, "Name"), row);
        }

        // A binding rule has no name, and its id differs between registries. So its contents name
        // it.
        for rule in self.list("binding-rules").await? {
            let row = kept(&rule, &BINDING_RULE_FIELDS);
            let name = without(row.clone(), &["ID"]).to_string();
            contents.put(RowKind::BindingRule, name, row);
        }
        Ok(())
    }

    async fn add_tokens(
        &mut self,
        listed: Vec<Value>,
        contents: &mut RegistryContents,
    ) -> Result<(), Error> {
        let (legacy, tokens): (Vec<_>, _) = listed
            .into_iter()
            .partition(|token| text(token, "AccessorID").is_empty());
        if !legacy.is_empty() {
            contents.lose(format!(
                "{} legacy tokens: Consul has not given them an accessor id yet",
                legacy.len()
            ));
        }

        for token in self.read_whole("token", "AccessorID", tokens).await? {
            put_token(contents, &token);
        }
        Ok(())
    }

    async fn list(&self, what: &str) -> Result<Vec<Value>, Error> {
        self.remote
            .json(DOING, Target::of("/v1/acl/", what))
            .await
            .map(rows)
    }

    /// The whole objects of a list. `what` is their kind as in the path, and `id` the field that
    /// identifies one. Rules of a legacy token are translated to the syntax of policies.
    async fn read_whole(
        &mut self,
        what: &str,
        id: &str,
        list: Vec<Value>,
    ) -> Result<Vec<Value>, Error> {
        let listed: HashMap<_, _> = list
            .into_iter()
            .map(|listed| (format!("{what}/{}", text(&listed, id)), listed))
            .collect();

        // An object whose entry in the list is unchanged is not read again.
        self.whole
            .retain(|path, (known, _)| !path.starts_with(what) || listed.get(path) == Some(known));

        let mut all = Vec::new();
        for (path, listed) in listed {
            if !self.whole.contains_key(&path) {
                let Some(whole) = self.one(what, &text(&listed, id)).await? else {
                    continue;
                };
                self.whole.insert(path.clone(), (listed, whole));
            }
            all.push(self.whole[&path].1.clone());
        }
        Ok(all)
    }

    /// `None` if the object has been deleted since it was listed.
    async fn one(&self, what: &str, id: &str) -> Result<Option<Value>, Error> {
        let response = self
            .remote
            .ask(Method::GET, Target::of(&format!("/v1/acl/{what}/"), id), "")
            .await?;
        // The status is the same if the caller's own token has ended, but then the next list fails.
        if response.status == StatusCode::FORBIDDEN {
            return Ok(None);
        }

        let mut whole: Option<Value> = found(DOING, response)?;
        if let Some(token) = whole
            .as_mut()
            .filter(|whole| what == "token" && !text(whole, "Rules").is_empty())
        {
            let rules = self
                .remote
                .send(
                    DOING,
                    Method::GET,
                    Target::of("/v1/acl/rules/translate/", id),
                    "",
                )
                .await?;
            token["Rules"] = json!(String::from_utf8_lossy(&rules.body));
        }
        Ok(whole)
    }

    /// Fills in the token secrets that this registry hides, so that its tokens can be compared with
    /// those of another. `own` has this registry's rows. Each secret in `other` that they lack is
    /// tried here, and if it is accepted, its token gets it.
    pub(crate) async fn confirm_secrets(
        &mut self,
        own: &mut RegistryContents,
        other: &RegistryContents,
    ) -> Result<(), Error> {
        let known = by_secret(own);
        let has_hidden_secret =
            |(id, token): &(String, Value)| id != ANONYMOUS && token["SecretID"].is_null();
        if !own.of(RowKind::Token).iter().any(has_hidden_secret) {
            return Ok(());
        }

        // A registry that accepts a secret says which token it belongs to.
        for secret in by_secret(other)
            .into_keys()
            .filter(|secret| !known.contains_key(secret))
        {
            let token: Value = match self
                .remote
                .with_token(&secret)
                .json(DOING, Target::new("/v1/acl/token/self"))
                .await
            {
                Err(failure) if failure.is_denial() => continue,
                token => token?,
            };

            let id = text(&token, "AccessorID");
            if let Some((_, whole)) = self.whole.get_mut(&format!("token/{id}")) {
                whole["SecretID"] = json!(secret);
                own.lost.remove(&unreadable(&id));
                put_token(own, whole);
            }
        }
        Ok(())
    }
}

/// Gives the tokens of `other` the accessor ids that their secrets have in `named`, as their names.
/// Each cluster gives a configured management token its own accessor id and description.
pub(crate) fn match_tokens(named: &RegistryContents, other: &mut RegistryContents) {
    let known = by_secret(named);
    for (secret, (id, mut token)) in by_secret(other) {
        if let Some((name, twin)) = known.get(&secret).filter(|(name, _)| *name != id) {
            token["Description"] = twin["Description"].clone();
            other.remove(RowKind::Token, &id);
            other.put(RowKind::Token, name, token);
        }
    }
}

fn by_secret(contents: &RegistryContents) -> HashMap<String, (String, Value)> {
    let tokens = contents.of(RowKind::Token).into_iter();
    tokens
        .filter_map(|(id, token)| Some((token["SecretID"].as_str()?.to_owned(), (id, token))))
        .collect()
}

fn unreadable(id: &str) -> String {
    format!("token {id}: its secret is not readable, so a copy gets a new one")
}

/// Adds a token in the form in which it is copied and compared.
fn put_token(contents: &mut RegistryContents, token: &Value) {
    let id = text(token, "AccessorID");
    let expires = rfc3339::parse(&text(token, "ExpirationTime")).ok();
    // A registry lists an expired token until it removes it; such a token is not copied. The year 1
    // is Go's zero time, which means no expiry.
    if expires.is_some_and(|time| time.year() > 1 && time <= OffsetDateTime::now_utc()) {
        return;
    }

    // Of the anonymous token, only the links to its rights are copied.
    let fields = if id == ANONYMOUS {
        &["AccessorID"][..]
    } else {
        &TOKEN_FIELDS
    };
    let mut row = linked(token, fields);

    // A legacy token has its rules in itself. The copy gets them as a policy.
    if !text(token, "Rules").is_empty() {
        let name = format!("legacy-{id}");
        row["Policies"] = json!([{"Name": name}]);
        contents.put(
            RowKind::Policy,
            &name,
            json!({"Name": name, "Rules": token["Rules"]}),
        );
    }

    // Consul shows the time in the zone of its server. In UTC, equal times compare equal.
    if let Some(time) = expires.and_then(|time| {
        time.checked_to_offset(UtcOffset::UTC)?
            .format(&Rfc3339)
            .ok()
    }) {
        row["ExpirationTime"] = json!(time);
    }

    // The placeholder for a hidden secret must not be copied as the secret.
    if row["SecretID"] == HIDDEN {
        contents.lose(unreadable(&id));
        row = without(row, &["SecretID"]);
    }

    // The anonymous token exists in every registry, so it is left out unless it has rights.
    if row != json!({"AccessorID": ANONYMOUS}) {
        contents.put(RowKind::Token, id, row);
    }
}

fn is_built_in(row: &Value) -> bool {
    text(row, "ID").starts_with(BUILT_IN)
}

/// The listed fields and the sorted links. Links are names, because ids can differ between
/// registries.
fn linked(object: &Value, fields: &[&str]) -> Value {
    let mut row = kept(object, &[fields, &LINKED].concat());
    for field in LINKED {
        let Some(Value::Array(links)) = row.get_mut(field) else {
            continue;
        };
        for link in links.iter_mut() {
            *link = match field {
                "Policies" | "Roles" => kept(link, &["Name"]),
                _ => without(link.take(), &["TemplateID"]),
            };
        }
        links.sort_by_cached_key(Value::to_string);
    }
    row
}
