//! `mainstay node logs`

use crate::{
    args::{inspect::Logs as Args, node::NodeArgs},
    exit::{Exit, Outcome},
    input,
    output::{Format, Show, clean, note, write, write_raw},
    session::Session,
};
use futures::StreamExt;
use mainstay_api_types::{Logs, routes};
use mainstay_model::Error;
use std::time::Duration;

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(s: &Session, a: Args) -> Outcome {
    let target = &a.target;
    let filter =
        [("grep", a.grep), ("severity", a.severity), ("slow", a.slow.then(|| "true".into()))];
    let filter = [&filter[..], &input::period(a.period)?].concat();
    let filter = input::pairs(&filter);
    if a.all {
        let (mut chunks, ..) = s.heard(
            s.client
                .download(&routes::download_logs(&target.cluster, &target.node).with_query(&filter))
                .await,
        )?;
        while let Some(chunk) = chunks.next().await {
            write_raw(chunk?)?;
        }
        return Ok(Exit::Done);
    }
    let lines = a.lines.to_string();
    let found = s
        .get(
            routes::show_logs(&target.cluster, &target.node)
                .with_query(&filter)
                .with_query(&[("lines", &lines)]),
        )
        .await?;
    if a.follow {
        return follow(s, target, &filter, found).await;
    }
    s.show(&found)?;
    match (found.entries.len() as u64, found.matches) {
        (_, 0) if !filter.is_empty() => note("no entry of the log matches"),
        (shown, all) if shown < all && s.format() == Format::Table => {
            note(format!("these are the last {shown} of {all} entries; --all prints all"))
        }
        _ => {}
    }
    Ok(Exit::Done)
}

/// For scripts, one line of JSON for each entry.
async fn follow(
    s: &Session,
    target: &NodeArgs,
    filter: &[(&str, &str)],
    mut found: Logs,
) -> Outcome {
    loop {
        match s.format() {
            Format::Table => s.show(&found)?,
            _ => found.entries.iter().try_for_each(|entry| {
                write(&serde_json::to_string(entry).map_err(Error::internal)?)
            })?,
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        let request = routes::show_logs(&target.cluster, &target.node).with_query(filter);
        found = s.get(request.with_query(&[("lines", "5000"), ("cursor", &found.cursor)])).await?;
        if let Some(skipped) =
            found.matches.checked_sub(found.entries.len() as u64).filter(|skipped| *skipped > 0)
        {
            note(format!(
                "{skipped} entries were skipped, as the log grows too fast; narrow it with --grep"
            ));
        }
    }
}

impl Show for Logs {
    fn people(&self) -> String {
        clean(&self.lines.join("\n").replace('\t', "    "))
    }
}
