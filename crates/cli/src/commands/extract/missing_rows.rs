//! `mainstay restore extract --missing-rows`: counts the rows that live tables lack, asks, and adds
//! them. The backup stays open during the question, so that it is restored only once.

use super::opened::{announce_backup, wait_until_open};
use crate::{
    exit::{Failure, Outcome},
    follow,
    output::{Show, clean, grid, note},
    session::{Session, ask_yes_no},
};
use mainstay_api_types::{MissingRowsRequest, OpenBackup, output::RowsRestored, routes};
use mainstay_model::text::pluralize;

pub(super) async fn run(session: &Session, request: MissingRowsRequest) -> Outcome<()> {
    let request = MissingRowsRequest { count_only: session.is_dry_run(), ..request };
    let route = routes::add_missing_rows(&request);
    if request.count_only || session.common.yes {
        announce_backup(session, &route).await;
        let started = session.send(&route).await?;
        let ended = session.wait_for_operation(started).await?;
        return session.show(&ended.result::<RowsRestored>()?);
    }
    if session.common.no_wait {
        return Err(Failure::usage("--no-wait cannot show the counts and ask; add --yes"));
    }
    // The plan refuses a wrong table before the backup is restored for nothing.
    session.plan(&route).await?.summary.iter().take(1).for_each(note);
    let MissingRowsRequest { to, database, tables, allow_changed_parents, .. } = request;
    let source = OpenBackup {
        backup: request.backup,
        until: request.until,
        from_cluster: request.from_cluster,
        storage: request.storage,
        table: tables.first().cloned(),
        more_tables: tables.iter().skip(1).cloned().collect(),
        to: Some(to.clone()),
        database: database.clone(),
    };
    let opening = session.send(&routes::open_backup(&source)).await?;
    session.track_operation(&opening.id);
    let opened = Some(opening.id.clone());
    let request = MissingRowsRequest {
        opened,
        to,
        database,
        tables,
        allow_changed_parents,
        ..MissingRowsRequest::default()
    };
    let result = count_ask_and_add(session, &opening.id, request).await;
    // The backup closes by itself after a while, and may have done so already.
    session.try_send(&routes::cancel_operation(&opening.id)).await.ok();
    session.show(&result?)
}

async fn count_ask_and_add(
    session: &Session,
    opened: &str,
    request: MissingRowsRequest,
) -> Outcome<RowsRestored> {
    wait_until_open(session, opened).await?;
    let count = MissingRowsRequest { count_only: true, ..request.clone() };
    let counted = perform(session, &count).await?;
    if total(&counted) == 0 {
        return Ok(counted);
    }
    counted.to_text().lines().for_each(note);
    let question = format!("Add {} to {}?", pluralize(total(&counted), "row"), clean(&request.to));
    if !ask_yes_no(&question).await? {
        return Err(Failure::usage(
            "no row was added; to add the rows without a question, repeat the command with --yes",
        ));
    }
    perform(session, &request).await
}

async fn perform(session: &Session, request: &MissingRowsRequest) -> Outcome<RowsRestored> {
    let started = session.send(&routes::add_missing_rows(request)).await?;
    session.track_operation(&started.id);
    Ok(follow::until_succeeded(&session.client, started).await?.result()?)
}

fn total(rows: &RowsRestored) -> u64 {
    rows.tables.iter().map(|table| table.missing).sum()
}

impl Show for RowsRestored {
    fn to_text(&self) -> String {
        let header = ["TABLE", "IN BACKUP", if self.added { "ADDED" } else { "MISSING" }];
        let rows = self.tables.iter().map(|table| {
            vec![clean(&table.name), table.in_backup.to_string(), table.missing.to_string()]
        });
        let mut lines = vec![grid(&header, rows)];
        lines.extend(self.notes.iter().map(|text| format!("note: {}", clean(text))));
        if total(self) == 0 {
            lines.push(
                "no row is missing; if the rows were deleted before this backup, choose an earlier one"
                    .into(),
            );
        }
        lines.join("\n")
    }
}
