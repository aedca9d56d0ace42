//! Undoes a change. If a written row breaks a foreign key, the transaction begins again, and leaves
//! that row as it is. The same happens if a row with a changed key was deleted, and could not be
//! inserted under its former key.

use super::{
    attempt::Attempt,
    context::{Context, Excluded, Mode},
    difference::saved_tables,
    errors::cannot_undo,
    live::LiveTables,
};
use mainstay_drivers::{Result, progress::Progress};
use mainstay_model::{change::UndoCounts, error::sanitize};
use std::path::Path;

/// Each attempt follows the foreign keys one step further from a row that has to stay.
const MAX_ATTEMPTS: usize = 20;

/// Counts what [`revert`] would do, apart from the rows that constraints make it keep.
pub async fn count(
    live: &mut dyn LiveTables,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    run(live, Mode::Count, dir, progress).await
}

/// Reverts the saved rows, and leaves the transaction open.
pub async fn revert(
    live: &mut dyn LiveTables,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    run(live, Mode::Revert, dir, progress).await
}

async fn run(
    live: &mut dyn LiveTables,
    mode: Mode,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    let context = Context::new(saved_tables(dir)?, live.foreign_keys(), mode, dir, progress);
    let mut excluded = Excluded::default();
    for _ in 0..MAX_ATTEMPTS {
        let mut attempt = Attempt::run(&context, live, &excluded).await?;
        let known = excluded.lost.len();
        excluded.lost.extend(attempt.lost.drain());
        let mut is_final = excluded.lost.len() == known;
        progress.start_phase("checking the foreign keys");
        let checking = attempt.suspects.check(live, |number, _, reason| {
            excluded.add(number, reason);
            is_final = false;
        });
        checking.await?;
        if !is_final {
            continue;
        }
        if let Some(table) = attempt.endangered_table()? {
            return Err(cannot_undo(format!(
                "it seems to have given rows of {} other keys, and some cannot get their former keys back, so they could be lost",
                sanitize(&table.name)
            )));
        }
        if let Some((table, key, _)) = attempt.deferred_conflicts(live).await?.pop() {
            let [name, key] = [&context.tables[table].name, &key].map(|name| sanitize(name));
            let reason = format!("has later rows with the same values of the key {key}");
            return Err(cannot_undo(format!("table {name} {reason}")));
        }
        return attempt.finish(live).await;
    }
    Err(cannot_undo("later rows depend on its rows through too long a chain of foreign keys"))
}
