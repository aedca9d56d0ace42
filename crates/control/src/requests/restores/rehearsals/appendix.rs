//! The end of a rehearsal's report, for auditors: the object locks, and who has access.
//!
//! It needs only a database, so a rehearsal on another machine can make it from Mainstay's own
//! backup.

use super::{cluster_access, locks, people};
use crate::App;
use mainstay_model::{Result, Time, markdown};
use mainstay_store::Store;

/// Where the records come from.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    /// The database of the running Mainstay, whose gateways also know the last logins.
    Live(&'a App),
    /// A backup of that database, before a recovery has changed it.
    OwnBackup,
}

/// Returns the appendix in Markdown. `as_of` is the time of the records. A section that cannot be
/// read says so, and does not fail the rehearsal.
pub async fn render(database: &Store, source: Source<'_>, as_of: Time) -> String {
    let (running, origin) = match source {
        Source::Live(app) => (Some(app), "from the records of the running Mainstay"),
        Source::OwnBackup => {
            (None, "from Mainstay's own backup of that time; later changes are missing")
        }
    };
    let section = |title: &str, content: Result<String>| {
        let content = content.unwrap_or_else(|e| {
            tracing::warn!(inside = e.internal_detail, "a rehearsal's report is incomplete: {e}");
            format!("**Unknown.** The records could not be read: {}", markdown::escape(&e.message))
        });
        format!("## {title}\n\nAs of {}, {origin}.\n\n{content}\n", as_of.format_utc())
    };
    let locks = locks::describe(database, as_of).await;
    let people = people::describe(database, as_of).await;
    let clusters = cluster_access::describe(database, running, as_of).await;
    let sections = [
        section("Object locks", locks),
        section("Access to Mainstay", people),
        section("Access to clusters", clusters),
    ];
    sections.join("\n")
}
