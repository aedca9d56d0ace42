//! `mainstay cluster activity`

use super::{cluster, query_analysis::mean};
use crate::{
    args::inspect::Activity,
    exit::{Exit, Failure, Outcome},
    input,
    output::{Show, bytes, cell, grid, local, note, or_dash, seconds, word, yes_no},
    session::Session,
};
use mainstay_api_types::{
    DbSession, DbSessionState, LargeItem, LargestItems, PreparedTransaction, QueryStats,
    TopQueries, routes,
};
use mainstay_model::{browse::truncate_chars, text::pluralize};
use serde::Serialize;

/// Rows of top queries and of the largest tables, for people.
const SHOWN: usize = 10;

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

pub(crate) async fn run(s: &Session, a: Activity) -> Outcome {
    let period = input::period(a.period)?;
    let found = s.get(routes::list_db_sessions(&a.cluster)).await?;
    if let Some((id, verb)) =
        a.cancel.map(|id| (id, "cancel")).or(a.terminate.map(|id| (id, "terminate")))
    {
        let node = a.node.map_or_else(|| node_of(&found.sessions, id), Ok)?;
        let route =
            if a.cancel.is_some() { routes::cancel_query } else { routes::terminate_session };
        let ask = route(&a.cluster, &node, &id.to_string());
        if s.at_once(ask, &format!("{verb} session {id} on {node}")).await?.is_some() {
            note(if a.cancel.is_some() {
                format!("session {id} was asked to cancel its query")
            } else {
                format!("session {id} terminated")
            });
        }
        return Ok(Exit::Done);
    }
    let top_queries =
        s.get(routes::show_top_queries(&a.cluster).with_query(&input::pairs(&period))).await;
    // The keys of shards are not listed.
    let has_shards = !cluster::get(s, &a.cluster).await?.shards.is_empty();
    let largest =
        if has_shards { Ok(None) } else { s.get(routes::show_largest(&a.cluster)).await.map(Some) };
    s.show(&Report {
        sessions: found.sessions,
        prepared_transactions: found.prepared_transactions,
        top_queries: top_queries.as_ref().ok().cloned(),
        largest: largest.as_ref().ok().cloned().flatten(),
        with_idle: a.idle,
    })?;
    found.warnings.iter().for_each(|warning| note(format!("warning: {warning}")));
    if let Some(setting) = top_queries?.needs_setting {
        note(format!(
            "queries are not recorded; to record them: mainstay cluster settings {0} --set {setting}, then mainstay cluster restart {0}",
            a.cluster
        ));
    }
    largest.map(|_| Exit::Done)
}

fn node_of(sessions: &[DbSession], id: u64) -> Outcome<String> {
    match sessions.iter().filter(|session| session.id == id).collect::<Vec<_>>()[..] {
        [session] => Ok(session.node.clone()),
        [] => Err(Failure::new(
            Exit::NotFound,
            format!("no node has a client session {id}; it may have ended"),
        )),
        _ => Err(Failure::usage(format!(
            "several nodes have a session {id}; choose one with --node"
        ))),
    }
}

fn query(text: &Option<String>) -> String {
    or_dash(text.as_ref(), |text| {
        truncate_chars(&text.split_whitespace().collect::<Vec<_>>().join(" "), 70)
    })
}

/// A session of the pooler serves several clients in turn, so it has no address.
fn client(session: &DbSession) -> String {
    or_dash(session.client.as_ref(), |client| {
        client.address.map_or_else(|| "pooler".into(), |address| address.to_string())
    })
}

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
    fn sessions(&self) -> String {
        let blocked_by = |one: &DbSession| {
            self.sessions
                .iter()
                .filter(|other| other.node == one.node && other.blocked_by.contains(&one.id))
                .count()
        };
        let shown: Vec<_> = self
            .sessions
            .iter()
            .filter(|one| {
                self.with_idle || one.state != DbSessionState::Idle || blocked_by(one) > 0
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
        section(title, &header, &shown, |one| {
            let prepared = one.blocked_by_prepared.then(|| "a prepared transaction".to_string());
            let waits_for = one
                .blocked_by
                .iter()
                .map(u64::to_string)
                .chain(prepared)
                .collect::<Vec<_>>()
                .join(", ");
            let state = if waits_for.is_empty() {
                word(&one.state).replace('_', " ")
            } else {
                format!("blocked by {waits_for}")
            };
            let database = or_dash(one.database.clone(), String::from);
            let blocking = Some(blocked_by(one)).filter(|n| *n > 0);
            let blocking = or_dash(blocking, |n| pluralize(n, "session"));
            let application = or_dash(one.application.as_deref(), |name| truncate_chars(name, 30));
            vec![
                one.id.to_string(),
                one.node.clone(),
                one.user.clone(),
                client(one),
                or_dash(one.client.as_ref().and_then(|client| client.tls), yes_no),
                application,
                database,
                state,
                seconds(one.seconds),
                blocking,
                query(&one.query),
            ]
        })
    }
}

fn prepared_transactions(all: &[PreparedTransaction]) -> String {
    let header = ["name", "node", "user", "database", "age", "to roll it back"];
    section("prepared transactions".into(), &header, all, |one: &PreparedTransaction| {
        let age = or_dash(one.seconds, |age| seconds(age as f64));
        let [user, database] =
            [&one.user, &one.database].map(|name| or_dash(name.clone(), String::from));
        vec![one.name.clone(), one.node.clone(), user, database, age, one.rollback.clone()]
    })
}

fn top_queries(top: &TopQueries) -> String {
    let period = top
        .since
        .zip(top.until)
        .map(|(since, until)| format!(" from {} to {}", local(since), local(until)))
        .unwrap_or_default();
    let header = ["id", "total", "calls", "mean", "rows", "database", "query"];
    section(
        format!("top queries{period}"),
        &header,
        &top.queries[..top.queries.len().min(SHOWN)],
        |one: &QueryStats| {
            let rows = or_dash(one.rows, |rows| rows.to_string());
            let database = or_dash(one.database.clone(), String::from);
            vec![
                one.id.clone(),
                seconds(one.total_seconds),
                one.calls.to_string(),
                mean(one.total_seconds, one.calls),
                rows,
                database,
                query(&one.query),
            ]
        },
    )
}

fn largest(found: &LargestItems) -> String {
    let title =
        found.note.as_ref().map_or("largest".into(), |note| format!("largest ({})", cell(note)));
    section(
        title,
        &["size", "type", "rows", "database", "name"],
        &found.items[..found.items.len().min(SHOWN)],
        |one: &LargeItem| {
            vec![
                bytes(one.size_bytes),
                one.kind.clone(),
                or_dash(one.rows, |rows| rows.to_string()),
                one.database.clone(),
                query(&one.name),
            ]
        },
    )
}

impl Show for Report {
    fn people(&self) -> String {
        let prepared = (!self.prepared_transactions.is_empty())
            .then(|| prepared_transactions(&self.prepared_transactions));
        let parts = [
            Some(self.sessions()),
            prepared,
            self.top_queries.as_ref().map(top_queries),
            self.largest.as_ref().map(largest),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    }
}
