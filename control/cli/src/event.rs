//! `event`: fires a user event.

use callboard_proto::api::event::UserEvent;
use clap::Args;

use crate::client::{ClientFlags, Target, decode};
use crate::error::{CommandResult, Failure};
use crate::input::data;
use crate::output::print_line;

/// Fire a user event
#[derive(Debug, Args)]
pub(crate) struct Fire {
    /// Name of the event
    #[arg(long)]
    name: Option<String>,
    /// Deliver only to nodes whose name matches this regular expression
    #[arg(long)]
    node: Option<String>,
    /// Deliver only to nodes with a service that matches this regular expression
    #[arg(long)]
    service: Option<String>,
    /// Deliver only to nodes whose matching service has a tag that matches this regular expression
    #[arg(long)]
    tag: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
    /// Payload; several words are joined by spaces, `-` reads standard input, `@FILE` a file
    #[arg(allow_hyphen_values = true)]
    payload: Vec<String>,
}

/// Fires the event and prints its id.
pub(crate) async fn run(fire: Fire) -> CommandResult {
    let Some(name) = fire.name.as_deref().filter(|name| !name.is_empty()) else {
        return Err(Failure::usage("Must specify the name of the event: -name"));
    };
    let payload = match fire.payload.as_slice() {
        [word] => data(word)?,
        words => words.join(" ").into_bytes(),
    };
    let target = Target::of("/v1/event/fire/", name)
        .maybe("node", fire.node.as_deref())
        .maybe("service", fire.service.as_deref())
        .maybe("tag", fire.tag.as_deref());
    let doing = "Error firing event";
    let answer = fire.client.api()?.put(doing, target, payload).await?;
    let event: UserEvent = decode(doing, &answer)?;
    print_line(format!("Event ID: {}", event.id))?;
    Ok(0)
}
