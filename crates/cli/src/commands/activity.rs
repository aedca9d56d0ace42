//! `mainstay cluster activity`

use super::{cluster, query_analysis::mean_time};
use crate::{
    args::inspect::Activity,
    exit::{Exit, Failure, Outcome},
    input,
    output::{
        Show, bytes, cell, grid, local_time, note, note_warnings, or_dash, seconds, text_or_dash,
        variant_name, yes_no,
    },
    session::Session,
};
use mainstay_api_types::{
    DbSession, DbSessionState, LargeItem, LargestItems, PreparedTransaction, QueryStats,
    TopQueries, routes,
};
use mainstay_model::{browse::truncate_chars, text::pluralize};
use serde::Serialize;

/// How many top queries and largest tables the text output shows.
const MAX_ROWS: usize = 10;

#[derive(Serialize)]
struct Report {
    sessions: Vec<DbSession>,
    prepared_transactions: Vec<PreparedTransaction>,
    /// `None` if that part could not be read.
    top_queries: Option<TopQueries>,
    largest: Option<LargestItems>,
    #[serde(skip)]
    with_idle: bool,
}

pub(crate) async fn run(session: &Session, args: Activity) -> Outcome<()> {
    let period = input::parse_period(args.period)?;
    let activity = session.get(routes::list_db_sessions(&args.cluster)).await?;
    // With `--cancel` or `--terminate`, the command acts on that session and shows no report.
    if let Some((id, verb)) =
        args.cancel.map(|id| (id, "cancel")).or(args.terminate.map(|id| (id, "terminate")))
    {
        let node = args.node.map_or_else(|| find_node_of_session(&activity.sessions, id), Ok)?;
        let route =
            if args.cancel.is_some() { routes::cancel_query } else { routes::terminate_session };
        let request = route(&args.cluster, &node, &id.to_string());
        session.send_or_plan(request, &format!("{verb} session {id} on {node}")).await?;
        note(if args.cancel.is_some() {
            format!("session {id} was asked to cancel its query")
        } else {
            format!("session {id} terminated")
        });
        return Ok(());
    }
    // If the top queries or the largest items cannot be read, the other parts are still shown, and
    // the error is returned at the end.
    let top_queries =
        session.get(routes::show_top_queries(&args.cluster).with_optional_query(&period)).await;
    // The keys of shards are not listed.
    let has_shards = !cluster::get(session, &args.cluster).await?.shards.is_empty();
    let largest = if has_shards {
        Ok(None)
    } else {
        session.get(routes::show_largest(&args.cluster)).await.map(Some)
    };
    session.show(&Report {
        sessions: activity.sessions,
        prepared_transactions: activity.prepared_transactions,
        top_queries: top_queries.as_ref().ok().cloned(),
        largest: largest.as_ref().ok().cloned().flatten(),
        with_idle: args.idle,
    })?;
    note_warnings(&activity.warnings);
    if let Some(setting) = top_queries?.needs_setting {
        note(format!(
            "queries are not recorded; to record them: mainstay cluster settings {0} --set {setting}, then mainstay cluster restart {0}",
            args.cluster
        ));
    }
    largest.map(drop)
}

/// Returns the name of the only node that has a session with this ID.
fn find_node_of_session(sessions: &[DbSession], id: u64) -> Outcome<String> {
    match sessions.iter().filter(|db_session| db_session.id == id).collect::<Vec<_>>()[..] {
        [db_session] => Ok(db_session.node.clone()),
        [] => Err(Failure::new(
            Exit::NotFound,
            format!("no node has a client session {id}; it may have ended"),
        )),
        _ => Err(Failure::usage(format!(
            "several nodes have a session {id}; choose one with --node"
        ))),
    }
}

/// Formats a query or a name as one line of at most 70 characters.
fn shorten_query(text: &Option<String>) -> String {
    or_dash(text.as_ref(), |text| {
        truncate_chars(&text.split_whitespace().collect::<Vec<_>>().join(" "), 70)
    })
}

/// Names the client. A session of the pooler serves several clients in turn, so it has no address.
fn client_address(session: &DbSession) -> String {
    or_dash(session.client.as_ref(), |client| {
        client.address.map_or_else(|| "pooler".into(), |address| address.to_string())
    })
}

/// Formats a titled table, or says "none" if there are no items.
fn section<T>(
    title: String,
    header: &[&str],
    items: &[T],
    cells: impl Fn(&T) -> Vec<String>,
) -> String {
    if items.is_empty() {
        format!("{title}: none")
    } else {
        format!("{title}:\n{}", grid(header, items.iter().map(cells)))
    }
}

impl Report {
    /// Formats the table of sessions. Without `--idle`, an idle session is listed only if it blocks
    /// another one.
    fn sessions_section(&self) -> String {
        let count_blocked = |session: &DbSession| {
            self.sessions
                .iter()
                .filter(|other| {
                    other.node == session.node && other.blocked_by.contains(&session.id)
                })
                .count()
        };
        let shown: Vec<_> = self
            .sessions
            .iter()
            .filter(|session| {
                self.with_idle
                    || session.state != DbSessionState::Idle
                    || count_blocked(session) > 0
            })
            .collect();
        let title = match self.sessions.len() - shown.len() {
            0 => "sessions".into(),
            idle => format!("sessions, without {idle} idle (--idle lists them)"),
        };
        let header = [
            "session",
            "node",
            "user",
            "client",
            "TLS",
            "application",
            "database",
            "state",
            "for",
            "blocking",
            "query",
        ];
        section(title, &header, &shown, |session| {
            let prepared =
                session.blocked_by_prepared.then(|| "a prepared transaction".to_string());
            let waits_for = session
                .blocked_by
                .iter()
                .map(u64::to_string)
                .chain(prepared)
                .collect::<Vec<_>>()
                .join(", ");
            let state = if waits_for.is_empty() {
                variant_name(&session.state).replace('_', " ")
            } else {
                format!("blocked by {waits_for}")
            };
            let database = text_or_dash(&session.database);
            let blocking = Some(count_blocked(session)).filter(|n| *n > 0);
            let blocking = or_dash(blocking, |n| pluralize(n, "session"));
            let application =
                or_dash(session.application.as_deref(), |name| truncate_chars(name, 30));
            vec![
                session.id.to_string(),
                session.node.clone(),
                session.user.clone(),
                client_address(session),
                or_dash(session.client.as_ref().and_then(|client| client.tls), yes_no),
                application,
                database,
                state,
                seconds(session.seconds),
                blocking,
                shorten_query(&session.query),
            ]
        })
    }
}

fn prepared_section(transactions: &[PreparedTransaction]) -> String {
    let header = ["name", "node", "user", "database", "age", "to roll it back"];
    section(
        "prepared transactions".into(),
        &header,
        transactions,
        |transaction: &PreparedTransaction| {
            let age = or_dash(transaction.seconds, |age| seconds(age as f64));
            let [user, database] = [&transaction.user, &transaction.database].map(text_or_dash);
            vec![
                transaction.name.clone(),
                transaction.node.clone(),
                user,
                database,
                age,
                transaction.rollback.clone(),
            ]
        },
    )
}

fn top_queries_section(top: &TopQueries) -> String {
    let period = top
        .since
        .zip(top.until)
        .map(|(since, until)| format!(" from {} to {}", local_time(since), local_time(until)))
        .unwrap_or_default();
    let header = ["id", "total", "calls", "mean", "rows", "database", "query"];
    section(
        format!("top queries{period}"),
        &header,
        &top.queries[..top.queries.len().min(MAX_ROWS)],
        |stats: &QueryStats| {
            let rows = or_dash(stats.rows, |rows| rows.to_string());
            let database = text_or_dash(&stats.database);
            vec![
                stats.id.clone(),
                seconds(stats.total_seconds),
                stats.calls.to_string(),
                mean_time(stats.total_seconds, stats.calls),
                rows,
                database,
                shorten_query(&stats.query),
            ]
        },
    )
}

fn largest_section(largest: &LargestItems) -> String {
    let title =
        largest.note.as_ref().map_or("largest".into(), |note| format!("largest ({})", cell(note)));
    section(
        title,
        &["size", "type", "rows", "database", "name"],
        &largest.items[..largest.items.len().min(MAX_ROWS)],
        |item: &LargeItem| {
            vec![
                bytes(item.size_bytes),
                item.kind.clone(),
                or_dash(item.rows, |rows| rows.to_string()),
                item.database.clone(),
                shorten_query(&item.name),
            ]
        },
    )
}

impl Show for Report {
    fn to_text(&self) -> String {
        let prepared = (!self.prepared_transactions.is_empty())
            .then(|| prepared_section(&self.prepared_transactions));
        let parts = [
            Some(self.sessions_section()),
            prepared,
            self.top_queries.as_ref().map(top_queries_section),
            self.largest.as_ref().map(largest_section),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    }
}
