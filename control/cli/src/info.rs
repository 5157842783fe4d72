//! `info`: statistics of an agent.

use clap::Args;
use serde_json::Value;

use crate::client::{ClientFlags, Target};
use crate::error::CommandResult;
use crate::output::{print_line, text};

/// Show statistics of an agent
#[derive(Debug, Args)]
pub(crate) struct Info {
    #[command(flatten)]
    client: ClientFlags,
}

/// Prints the statistics by section.
pub(crate) async fn run(info: Info) -> CommandResult {
    let doing = "Error querying agent";
    let found: Value = info
        .client
        .api()?
        .json(doing, Target::new("/v1/agent/self"))
        .await?;
    // serde_json keeps objects sorted by key.
    for (section, figures) in found["Stats"].as_object().into_iter().flatten() {
        print_line(format!("{section}:"))?;
        for figure in figures
            .as_object()
            .into_iter()
            .flat_map(|figures| figures.keys())
        {
            print_line(format!("\t{figure} = {}", text(figures, figure)))?;
        }
    }
    Ok(0)
}
