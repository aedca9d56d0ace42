//! `mainstay node logs`

use crate::{
    args::{inspect::Logs as Args, targets::NodeArgs},
    exit::Outcome,
    input,
    output::{Format, Show, clean, clean_json, note, write, write_raw},
    session::Session,
};
use futures::StreamExt;
use mainstay_api_types::{Logs, routes};
use mainstay_model::Error;
use mainstay_model::text::pluralize;
use std::time::Duration;

const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the latest entries, downloads all of them with `--all`, or follows the log.
pub(crate) async fn run(session: &Session, args: Args) -> Outcome<()> {
    let target = &args.target;
    let filter = [
        ("grep", args.grep),
        ("severity", args.severity),
        ("slow", args.slow.then(|| "true".into())),
    ];
    let filter = [&filter[..], &input::parse_period(args.period)?].concat();
    if args.all {
        let request =
            routes::download_logs(&target.cluster, &target.node).with_optional_query(&filter);
        let (mut chunks, ..) = session.check_reply(session.client.download(&request).await)?;
        while let Some(chunk) = chunks.next().await {
            write_raw(chunk?)?;
        }
        return Ok(());
    }
    let request = routes::show_logs(&target.cluster, &target.node).with_optional_query(&filter);
    let logs = session.get(request.with_query(&[("lines", &args.lines.to_string())])).await?;
    if args.follow {
        return follow(session, target, &filter, logs).await;
    }
    session.show(&logs)?;
    let is_filtered = filter.iter().any(|(_, value)| value.is_some());
    match (logs.entries.len() as u64, logs.matches) {
        (_, 0) if is_filtered => note("no entry of the log matches"),
        (shown, total) if shown < total && session.format() == Format::Table => {
            note(format!("these are the last {shown} of {total} entries; --all prints all"))
        }
        _ => {}
    }
    Ok(())
}

/// Prints new entries until the command is interrupted. Scripts get one line of JSON for each
/// entry.
async fn follow(
    session: &Session,
    target: &NodeArgs,
    filter: &[(&str, Option<String>)],
    mut logs: Logs,
) -> Outcome<()> {
    loop {
        match session.format() {
            Format::Table => session.show(&logs)?,
            _ => logs.entries.iter().try_for_each(|entry| {
                write(&clean_json(&serde_json::to_string(entry).map_err(Error::internal)?))
            })?,
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        let request = routes::show_logs(&target.cluster, &target.node).with_optional_query(filter);
        logs =
            session.get(request.with_query(&[("lines", "5000"), ("cursor", &logs.cursor)])).await?;
        if let Some(skipped) =
            logs.matches.checked_sub(logs.entries.len() as u64).filter(|skipped| *skipped > 0)
        {
            note(format!(
                "skipped {}, as the log grows too fast; narrow it with --grep",
                pluralize(skipped, "entry")
            ));
        }
    }
}

impl Show for Logs {
    fn to_text(&self) -> String {
        clean(&self.lines.join("\n").replace('\t', "    "))
    }
}
