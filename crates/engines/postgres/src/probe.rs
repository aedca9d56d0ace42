//! Probes a node with a short session on the private socket. Replication lag is measured by WAL
//! position: time alone would mislead, because an idle primary's last transaction keeps getting
//! older.

use crate::{
    connect::{Session, takes_no_logins, try_admin},
    current_settings, slots,
    tools::{parse_lsn, position},
};
use mainstay_drivers::engine::{Exposure, Node, PROBE_TIMEOUT};
use mainstay_engine_support::{by_process, is_backlog_full};
use mainstay_model::{
    Time,
    engine::PendingSetting,
    node::{EngineState, NodeObservation, NodeRole, WalPosition},
    node_limit::{LimitEffect, LimitName, NodeLimit},
};
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// A replica that is behind is looked at again after this long, to tell a record in flight from
/// lag.
const SECOND_LOOK: Duration = Duration::from_millis(50);

/// A replica's timeline is that of what it receives, or of the newest log it ever received: its
/// control file learns of a new one much later.
///
/// A receiver calls itself streaming as soon as it is connected, before its primary agreed to send
/// anything. It has fetched the primary's newer history by then: while it is not on the newest one
/// it knows of, it has not followed yet, and never will where it holds writes of its own. Until a
/// first message came, the times of sending and receipt are one.
const WHERE: &str = "
SELECT r.recovering,
       (SELECT system_identifier::text FROM pg_control_system()) AS system,
       CASE WHEN r.recovering
            THEN coalesce(w.received_tli, (SELECT max(('x' || substr(name, 1, 8))::bit(32)::int) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'))
            ELSE ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int
       END AS timeline,
       CASE WHEN r.recovering
            THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
            ELSE pg_current_wal_flush_lsn()
       END::text AS held,
       CASE WHEN r.recovering THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END::text AS replayed,
       w.status AS link,
       w.pid AS receiver,
       w.last_msg_send_time IS DISTINCT FROM w.last_msg_receipt_time AS spoken_to,
       CASE WHEN r.recovering
            THEN (SELECT max(('x' || substr(name, 1, 8))::bit(32)::int) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{8}[.]history$')
       END AS newest,
       w.latest_end_lsn::text AS sent,
       extract(epoch FROM now() - pg_last_xact_replay_timestamp())::float8 AS since
  FROM (SELECT pg_is_in_recovery() AS recovering) r
  LEFT JOIN pg_stat_wal_receiver w ON true";

const WHO: &str = "
SELECT (SELECT count(*) FROM pg_stat_activity
         WHERE backend_type = 'client backend' AND usename NOT IN ('mainstay', 'mainstay_replication')) AS clients,
       (SELECT coalesce(array_agg(application_name ORDER BY application_name), '{}') FROM pg_stat_replication
         WHERE usename = 'mainstay_replication' AND state IN ('streaming', 'catchup')
           AND application_name NOT IN ('pg_basebackup', 'mainstay_log')) AS replicas,
       (SELECT coalesce(array_agg(slot_name::text ORDER BY slot_name), '{}') FROM pg_replication_slots
         WHERE slot_type = 'physical' AND wal_status = 'lost') AS lost,
       current_setting('synchronous_standby_names') <> '' AS waits,
       (SELECT count(*) FROM pg_stat_activity
         WHERE backend_type = 'client backend' AND (usename <> 'mainstay' OR backend_start < now() - interval '10 seconds')) AS taken,
       current_setting('max_connections')::bigint AS most,
       current_setting('superuser_reserved_connections')::bigint
           + coalesce(current_setting('reserved_connections', true)::bigint, 0) AS reserved";

/// A replica pauses by itself when it replays that the primary has started with a higher limit.
const IS_PAUSED: &str =
    "SELECT CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END";

/// Where a running server stands.
pub(super) struct ServerStatus {
    pub recovering: bool,
    pub system: String,
    pub timeline: Option<u32>,
    pub held: Option<u64>,
    pub replayed: Option<u64>,
    link: Option<String>,
    receiver: Option<i32>,
    spoken_to: bool,
    /// The newest timeline anybody told this replica of.
    newest: Option<u32>,
    sent: Option<u64>,
    since: Option<f64>,
}

impl ServerStatus {
    pub async fn look(session: &Session) -> Result<ServerStatus, tokio_postgres::Error> {
        let row = session.query_one(WHERE, &[]).await?;
        let bytes = |column: &str| {
            row.try_get::<_, Option<&str>>(column).map(|text| text.and_then(parse_lsn))
        };
        Ok(ServerStatus {
            recovering: row.try_get("recovering")?,
            system: row.try_get("system")?,
            timeline: row
                .try_get::<_, Option<i32>>("timeline")?
                .and_then(|t| u32::try_from(t).ok()),
            held: bytes("held")?,
            replayed: bytes("replayed")?,
            link: row.try_get("link")?,
            receiver: row.try_get("receiver")?,
            spoken_to: row.try_get("spoken_to")?,
            newest: row.try_get::<_, Option<i32>>("newest")?.and_then(|t| u32::try_from(t).ok()),
            sent: bytes("sent")?,
            since: row.try_get("since")?,
        })
    }

    pub fn position(&self) -> Option<WalPosition> {
        Some(position(&self.system, self.timeline?, self.held?))
    }

    fn is_streaming(&self) -> bool {
        self.link.as_deref() == Some("streaming") && self.newer_timeline().is_none()
    }

    /// A timeline of the primary's that this replica has not come to.
    fn newer_timeline(&self) -> Option<u32> {
        self.newest.filter(|newest| self.timeline.is_some_and(|here| here < *newest))
    }

    /// Bytes not yet replayed of what the primary said it has. Without a link nobody says.
    fn lag_bytes(&self) -> Option<u64> {
        self.is_streaming().then_some(())?;
        Some(self.sent?.saturating_sub(self.replayed?))
    }
}

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match tokio::time::timeout(PROBE_TIMEOUT, look(node, now)).await {
        Ok(observed) => observed,
        Err(_) => NodeObservation::unknown(
            now,
            format!("PostgreSQL did not answer within {PROBE_TIMEOUT:?}"),
        ),
    }
}

async fn look(node: &Node, now: Time) -> NodeObservation {
    if node.exposure == Exposure::Served && takes_no_logins(node).await {
        return NodeObservation {
            state: EngineState::Starting,
            detail: Some("the database system is starting up".into()),
            ..NodeObservation::unknown(now, "")
        };
    }
    let session = match try_admin(node).await {
        Ok(session) => session,
        Err(e) if e.code() == Some(&SqlState::CANNOT_CONNECT_NOW) => return starting(now, &e),
        Err(e) if e.as_db_error().is_some() => {
            return NodeObservation::unknown(
                now,
                format!("PostgreSQL rejected Mainstay's login: {e}"),
            );
        }
        Err(e) if is_backlog_full(&e) => {
            return NodeObservation::unknown(now, "the server does not answer");
        }
        Err(e) => {
            return by_process(
                node,
                NodeObservation::unknown(now, format!("no answer on the socket: {e}")),
                None,
            )
            .await;
        }
    };
    match observe(&session, node, now).await {
        Ok(observed) => observed,
        Err(e) => NodeObservation::unknown(
            now,
            format!("PostgreSQL accepted the login, but did not answer a query: {e}"),
        ),
    }
}

fn starting(now: Time, e: &tokio_postgres::Error) -> NodeObservation {
    let said = e.as_db_error().map(|db| db.message().to_string());
    NodeObservation {
        state: EngineState::Starting,
        detail: said,
        ..NodeObservation::unknown(now, "")
    }
}

async fn observe(
    session: &Session,
    node: &Node,
    now: Time,
) -> Result<NodeObservation, tokio_postgres::Error> {
    let (standing, who, pending_settings) =
        tokio::try_join!(settled(session), session.query_one(WHO, &[]), waiting(session, node))?;
    let mut lost: Vec<String> = who.try_get("lost")?;
    lost.retain(|slot| slots::is_own(node.plan.cluster_name.as_str(), slot));
    let mut seen = NodeObservation {
        state: EngineState::Ready,
        role: Some(if standing.recovering { NodeRole::Replica } else { NodeRole::Primary }),
        position: standing.position(),
        connections: u64::try_from(who.try_get::<_, i64>("clients")?).ok(),
        replicas: who.try_get("replicas")?,
        waits_for_replica: (!standing.recovering).then(|| who.try_get("waits")).transpose()?,
        detail: (!lost.is_empty()).then(|| {
            format!("WAL that {} needed was deleted; rebuild these nodes", lost.join(", "))
        }),
        pending_settings,
        ..NodeObservation::unknown(now, "")
    };
    seen.health.lost_replicas = lost.iter().map(|slot| slot.replace('_', "-")).collect();
    seen.health.limits.push(connections(
        node,
        who.try_get("taken")?,
        who.try_get("most")?,
        who.try_get("reserved")?,
    ));
    if standing.recovering {
        seen.link_up = Some(standing.is_streaming());
        seen.lag_bytes = standing.lag_bytes();
        seen.lag_seconds = lag_seconds(session, &standing).await?;
        let is_behind = seen.lag_bytes.is_some_and(|bytes| bytes > 0);
        if is_behind && session.query_one(IS_PAUSED, &[]).await?.try_get(0)? {
            seen.post_start_problem = Some(format!(
                "{} applies no changes until it restarts, because the primary runs with a higher \
                 limit, such as max_connections",
                node.plan.name
            ));
        }
        if !standing.is_streaming() {
            seen.detail = Some(match standing.newer_timeline() {
                Some(newest) => format!(
                    "not on the timeline {newest} of its primary yet; if this does not change, rebuild it"
                ),
                None => "not receiving WAL from its primary".into(),
            });
        }
    }
    Ok(seen)
}

/// Clients get the connections that are not reserved. A long session of Mainstay, such as a backup,
/// takes one of them.
fn connections(node: &Node, taken: i64, most: i64, reserved: i64) -> NodeLimit {
    let cluster = &node.plan.cluster_name;
    let advice = format!(
        "see who has them with `mainstay cluster activity {cluster} --idle`; close some in the application, use a pool (`mainstay \
         cluster pooling {cluster} transaction`), or raise max_connections with `mainstay cluster settings {cluster}`, which \
         needs a restart. Of the {most} connections of max_connections, {reserved} are reserved for Mainstay"
    );
    let unreserved = most - reserved;
    NodeLimit::new(
        LimitName::Connections,
        taken.unsigned_abs(),
        unreserved.unsigned_abs(),
        LimitEffect::RefusesConnections,
        advice,
    )
}

/// An isolated instance runs with settings of its own.
async fn waiting(
    session: &Session,
    node: &Node,
) -> Result<Vec<PendingSetting>, tokio_postgres::Error> {
    if node.exposure == Exposure::Isolated {
        Ok(vec![])
    } else {
        current_settings::waiting(session, node).await
    }
}

/// A receiver that was not spoken to yet may be turned away the next moment: looked at again, it is
/// another one then, or none.
async fn settled(session: &Session) -> Result<ServerStatus, tokio_postgres::Error> {
    let first = ServerStatus::look(session).await?;
    if !first.is_streaming() || first.spoken_to {
        return Ok(first);
    }
    tokio::time::sleep(SECOND_LOOK).await;
    let second = ServerStatus::look(session).await?;
    let same = second.receiver == first.receiver;
    Ok(if same { second } else { ServerStatus { link: None, ..second } })
}

/// Zero when nothing is missing. Where something is, a second look shows whether that was on its
/// way.
async fn lag_seconds(
    session: &Session,
    first: &ServerStatus,
) -> Result<Option<f64>, tokio_postgres::Error> {
    match first.lag_bytes() {
        None => return Ok(None),
        Some(0) => return Ok(Some(0.0)),
        Some(_) => {}
    }
    tokio::time::sleep(SECOND_LOOK).await;
    let second = ServerStatus::look(session).await?;
    if second.replayed >= first.sent {
        return Ok(Some(SECOND_LOOK.as_secs_f64()));
    }
    Ok(second.since)
}
