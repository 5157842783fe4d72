//! `login` and `logout`.

use std::io::Write as _;
use std::path::PathBuf;

use callboard_common::private_files;
use callboard_proto::api::acl::Token;
use clap::Args;
use http::Method;
use serde_json::json;

use crate::client::{ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure, Kind};
use crate::input::file_text;

/// Log in with an auth method and store the token in a file
#[derive(Debug, Args)]
pub(crate) struct Login {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    method: String,
    /// File with the JWT
    #[arg(long, value_name = "FILE")]
    bearer_token_file: String,
    /// File to write the token to, readable by its owner only
    #[arg(long, value_name = "FILE")]
    token_sink_file: PathBuf,
    /// Metadata, for example host=a1; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Delete the token created by a login
#[derive(Debug, Args)]
pub(crate) struct Logout {
    #[command(flatten)]
    client: ClientFlags,
}

/// Runs `login`: exchanges a bearer token for an ACL token, and writes its secret to a file.
pub(crate) async fn login(login: Login) -> CommandResult {
    let bearer = file_text(&login.bearer_token_file)?.trim().to_owned();
    if bearer.is_empty() {
        return Err(Failure::usage(format!(
            "No bearer token found in {}",
            login.bearer_token_file
        )));
    }

    let mut meta = json!({});
    for pair in &login.meta {
        let (key, value) = pair.split_once('=').ok_or_else(|| {
            Failure::usage(format!("-meta {pair:?} is invalid; accepted: KEY=VALUE"))
        })?;
        meta[key] = json!(value);
    }

    let body = json!({"AuthMethod": login.method, "BearerToken": bearer, "Meta": meta}).to_string();
    let doing = "Error logging in";
    let answer = login
        .client
        .api()?
        .send(doing, Method::POST, Target::new("/v1/acl/login"), body)
        .await?;
    let token: Token = decode(doing, &answer)?;

    // The token exists from here on, so a failure to store it is a partial result.
    let path = &login.token_sink_file;
    let written = private_files::create(path).and_then(|mut file| {
        file.write_all(token.secret_id.as_bytes())?;
        file.sync_all()
    });
    written.map_err(|error| {
        Failure::caused_by(
            Kind::Partial,
            format!("logged in, but could not write {}", path.display()),
            &error,
        )
    })?;
    Ok(0)
}

/// Runs `logout`.
pub(crate) async fn logout(logout: Logout) -> CommandResult {
    logout
        .client
        .api()?
        .send(
            "Error destroying token",
            Method::POST,
            Target::new("/v1/acl/logout"),
            "",
        )
        .await?;
    Ok(0)
}
