//! Probes a node with a short session on the private socket. Replication lag is measured by WAL
//! position: time alone would mislead, because an idle primary's last transaction keeps getting
//! older.

use crate::{
    connect::{Session, is_replaying, is_starting, try_connect_admin},
    current_settings, slots,
    tools::{parse_lsn, wal_position},
};
use mainstay_drivers::{
    engine::{Exposure, Node, PROBE_TIMEOUT},
    files,
};
use mainstay_engine_support::{is_backlog_full, observe_by_process};
use mainstay_model::{
    ActionKind, Time,
    engine::PendingSetting,
    node::{EngineState, NodeObservation, NodeRole, WalPosition},
    node_limit::{LimitEffect, LimitName, NodeLimit},
};
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// A lagging replica is checked again after this delay, to tell a record in transit from real lag.
const RECHECK_DELAY: Duration = Duration::from_millis(50);

/// Selects the fields of a [`ServerStatus`].
///
/// A replica's timeline is that of its WAL receiver, or else that of its newest WAL segment. Its
/// control file gets a new timeline only much later.
///
/// A WAL receiver reports `streaming` as soon as it is connected, before the primary has agreed to
/// send anything. By then it has fetched the primary's history files. A replica that is not on the
/// newest of those timelines is not following yet, and never will if it has diverged. The times of
/// sending and receipt are equal until the first message arrives.
const STATUS: &str = "
SELECT
    r.recovering,
    (SELECT system_identifier::text FROM pg_control_system()) AS system,
    CASE
        WHEN r.recovering
            THEN coalesce(
                w.received_tli,
                (
                    SELECT max(('x' || substr(name, 1, 8))::bit(32)::int)
                    FROM pg_ls_waldir()
                    WHERE name ~ '^[0-9A-F]{24}$'
                )
            )
        ELSE ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int
    END AS timeline,
    CASE
        WHEN r.recovering THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
        ELSE pg_current_wal_flush_lsn()
    END::text AS held,
    CASE
        WHEN r.recovering THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn()
    END::text AS replayed,
    w.status AS link, w.pid AS receiver,
    w.last_msg_send_time IS DISTINCT FROM w.last_msg_receipt_time AS spoken_to,
    CASE
        WHEN r.recovering
            THEN (
                SELECT max(('x' || substr(name, 1, 8))::bit(32)::int)
                FROM pg_ls_waldir()
                WHERE name ~ '^[0-9A-F]{8}[.]history$'
            )
    END AS newest,
    w.latest_end_lsn::text AS sent,
    extract(epoch FROM now() - pg_last_xact_replay_timestamp())::float8 AS since
FROM (SELECT pg_is_in_recovery() AS recovering) r LEFT JOIN pg_stat_wal_receiver w ON true";

/// Selects the client connections, the connected replicas, the lost slots and the connection
/// limits. `taken` counts towards the limit; unlike `clients`, it includes Mainstay's own sessions
/// that are older than 10 seconds.
const CONNECTIONS: &str = "
SELECT
    (
        SELECT count(*)
        FROM pg_stat_activity
        WHERE backend_type = 'client backend'
            AND usename NOT IN ('mainstay', 'mainstay_replication')
    ) AS clients,
    (
        SELECT coalesce(array_agg(application_name ORDER BY application_name), '{}')
        FROM pg_stat_replication
        WHERE usename = 'mainstay_replication'
            AND state IN ('streaming', 'catchup')
            AND application_name NOT IN ('pg_basebackup', 'mainstay_log')
    ) AS replicas,
    (
        SELECT coalesce(array_agg(slot_name::text ORDER BY slot_name), '{}')
        FROM pg_replication_slots
        WHERE slot_type = 'physical' AND wal_status = 'lost'
    ) AS lost,
    current_setting('synchronous_standby_names') <> '' AS waits,
    (
        SELECT count(*)
        FROM pg_stat_activity
        WHERE backend_type = 'client backend'
            AND (usename <> 'mainstay' OR backend_start < now() - interval '10 seconds')
    ) AS taken,
    current_setting('max_connections')::bigint AS most,
    current_setting('superuser_reserved_connections')::bigint + coalesce(
        current_setting('reserved_connections', true)::bigint, 0
    ) AS reserved";

/// A replica pauses by itself when it replays a record which says that the primary has started with
/// a higher limit.
const IS_PAUSED: &str =
    "SELECT CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END";

/// The role, timeline and WAL positions of a running server.
pub(super) struct ServerStatus {
    pub is_in_recovery: bool,
    /// The system identifier, which `initdb` chooses and every physical copy of the data keeps.
    pub system: String,
    pub timeline: Option<u32>,
    /// The end of the WAL that the server has: flushed on a primary, received or replayed on a
    /// replica.
    pub end_lsn: Option<u64>,
    pub replay_lsn: Option<u64>,
    receiver_status: Option<String>,
    receiver_pid: Option<i32>,
    /// Whether the WAL receiver has had a message from the primary.
    has_received_message: bool,
    /// The newest timeline for which this replica has a history file.
    newest_timeline: Option<u32>,
    /// The end of the WAL that the primary last reported.
    primary_lsn: Option<u64>,
    /// The seconds since the last replayed transaction committed.
    replay_age_seconds: Option<f64>,
}

impl ServerStatus {
    pub async fn read(session: &Session) -> Result<ServerStatus, tokio_postgres::Error> {
        let row = session.query_one(STATUS, &[]).await?;
        let read_lsn = |column: &str| {
            row.try_get::<_, Option<&str>>(column).map(|text| text.and_then(parse_lsn))
        };
        Ok(ServerStatus {
            is_in_recovery: row.try_get("recovering")?,
            system: row.try_get("system")?,
            timeline: row
                .try_get::<_, Option<i32>>("timeline")?
                .and_then(|t| u32::try_from(t).ok()),
            end_lsn: read_lsn("held")?,
            replay_lsn: read_lsn("replayed")?,
            receiver_status: row.try_get("link")?,
            receiver_pid: row.try_get("receiver")?,
            has_received_message: row.try_get("spoken_to")?,
            newest_timeline: row
                .try_get::<_, Option<i32>>("newest")?
                .and_then(|t| u32::try_from(t).ok()),
            primary_lsn: read_lsn("sent")?,
            replay_age_seconds: row.try_get("since")?,
        })
    }

    pub fn position(&self) -> Option<WalPosition> {
        Some(wal_position(&self.system, self.timeline?, self.end_lsn?))
    }

    fn is_streaming(&self) -> bool {
        self.receiver_status.as_deref() == Some("streaming") && self.newer_timeline().is_none()
    }

    /// Returns the primary's timeline if this replica has not reached it yet.
    fn newer_timeline(&self) -> Option<u32> {
        self.newest_timeline.filter(|newest| self.timeline.is_some_and(|current| current < *newest))
    }

    /// Whether this replica has replayed WAL past the point at which the primary's timeline began.
    /// It can then never follow that timeline, and would not start again.
    fn has_diverged(&self, node: &Node) -> bool {
        let timelines = self.newer_timeline().zip(self.timeline);
        let fork = timelines.and_then(|(newer, own)| fork_lsn(node, newer, own));
        fork.is_some() && self.replay_lsn > fork
    }

    /// The bytes of WAL that the primary has reported and this replica has not replayed. `None`
    /// unless it is streaming.
    fn lag_bytes(&self) -> Option<u64> {
        if !self.is_streaming() {
            return None;
        }
        Some(self.primary_lsn?.saturating_sub(self.replay_lsn?))
    }
}

/// Returns where the history of `timeline` has left the `earlier` one. Each line of the history
/// file is `1<tab>0/60000A0<tab>reason`.
pub(super) fn fork_lsn(node: &Node, timeline: u32, earlier: u32) -> Option<u64> {
    let file = node.paths.data.join(format!("pg_wal/{timeline:08X}.history"));
    files::read_to_string(file).ok()?.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        let is_earlier = words.next()?.parse() == Ok(earlier);
        words.next().filter(|_| is_earlier).and_then(parse_lsn)
    })
}

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    match tokio::time::timeout(PROBE_TIMEOUT, connect_and_observe(node, now)).await {
        Ok(observed) => observed,
        Err(_) => NodeObservation::unknown(
            now,
            format!("PostgreSQL did not answer within {PROBE_TIMEOUT:?}"),
        ),
    }
}

/// Logs in and observes the node. If the login fails, the kind of its error decides the state.
async fn connect_and_observe(node: &Node, now: Time) -> NodeObservation {
    let is_early = match node.exposure {
        Exposure::Served => is_starting(node).await,
        Exposure::Isolated => is_replaying(node).await,
    };
    if is_early {
        return NodeObservation {
            state: EngineState::Starting,
            detail: Some("the database system is starting up".into()),
            ..NodeObservation::unknown(now, "")
        };
    }
    let session = match try_connect_admin(node).await {
        Ok(session) => session,
        Err(e) if e.code() == Some(&SqlState::CANNOT_CONNECT_NOW) => {
            return starting_observation(now, &e);
        }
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
            return observe_by_process(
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

fn starting_observation(now: Time, e: &tokio_postgres::Error) -> NodeObservation {
    let message = e.as_db_error().map(|db| db.message().to_string());
    NodeObservation {
        state: EngineState::Starting,
        detail: message,
        ..NodeObservation::unknown(now, "")
    }
}

/// Builds the observation of a node that has accepted the login.
async fn observe(
    session: &Session,
    node: &Node,
    now: Time,
) -> Result<NodeObservation, tokio_postgres::Error> {
    let (status, row, pending_settings) = tokio::try_join!(
        confirmed_status(session),
        session.query_one(CONNECTIONS, &[]),
        pending_restart_settings(session, node)
    )?;
    let mut lost_slots: Vec<String> = row.try_get("lost")?;
    lost_slots.retain(|slot| slots::is_managed(node.plan.cluster_name.as_str(), slot));
    let mut observation = NodeObservation {
        state: EngineState::Ready,
        role: Some(if status.is_in_recovery { NodeRole::Replica } else { NodeRole::Primary }),
        position: status.position(),
        connections: u64::try_from(row.try_get::<_, i64>("clients")?).ok(),
        replicas: row.try_get("replicas")?,
        waits_for_replica: (!status.is_in_recovery).then(|| row.try_get("waits")).transpose()?,
        detail: (!lost_slots.is_empty()).then(|| {
            format!("WAL that {} needed was deleted; rebuild these nodes", lost_slots.join(", "))
        }),
        pending_settings,
        ..NodeObservation::unknown(now, "")
    };
    // A slot has the name of its replica, with underscores in place of the dashes.
    observation.health.lost_replicas =
        lost_slots.iter().map(|slot| slot.replace('_', "-")).collect();
    observation.health.limits.push(connection_limit(
        node,
        row.try_get("taken")?,
        row.try_get("most")?,
        row.try_get("reserved")?,
    ));
    if status.is_in_recovery {
        observation.link_up = Some(status.is_streaming());
        observation.lag_bytes = status.lag_bytes();
        observation.lag_seconds = lag_seconds(session, &status).await?;
        let is_behind = observation.lag_bytes.is_some_and(|bytes| bytes > 0);
        if is_behind && session.query_one(IS_PAUSED, &[]).await?.try_get(0)? {
            observation.post_start_problem = Some(format!(
                "{} applies no changes until it restarts, because the primary runs with a higher \
                 limit, such as max_connections",
                node.plan.name
            ));
        }
        if status.has_diverged(node) {
            let error = "it has replayed WAL of a former primary that the current one lacks";
            observation.apply_error = Some(error.into());
        }
        if !status.is_streaming() {
            observation.detail = Some(match status.newer_timeline() {
                Some(newest) => format!(
                    "not on the timeline {newest} of its primary yet; if this does not change, rebuild it"
                ),
                None => "not receiving WAL from its primary".into(),
            });
        }
    }
    Ok(observation)
}

/// Returns the connection limit of clients, who get the connections that are not reserved. A long
/// session of Mainstay, such as a backup, takes one of those.
fn connection_limit(node: &Node, used: i64, max_connections: i64, reserved: i64) -> NodeLimit {
    let cluster = &node.plan.cluster_name;
    let activity = ActionKind::ShowActivity.on(cluster).with_args("--idle");
    let pooling = ActionKind::ChangePooling.on(cluster).with_args("transaction");
    let settings = ActionKind::ChangeSettings.on(cluster);
    let advice = format!(
        "see who has them with {activity}; close some in the application, use a pool ({pooling}), \
         or raise max_connections with {settings}, which needs a restart. Of the \
         {max_connections} connections of max_connections, {reserved} are reserved for Mainstay"
    );
    let unreserved = max_connections - reserved;
    NodeLimit::new(
        LimitName::Connections,
        used.unsigned_abs(),
        unreserved.unsigned_abs(),
        LimitEffect::RefusesConnections,
        advice,
    )
    .with_actions(vec![activity, pooling, settings])
}

/// Lists the settings that need a restart. An isolated instance has none, as it ignores the plan's
/// settings.
async fn pending_restart_settings(
    session: &Session,
    node: &Node,
) -> Result<Vec<PendingSetting>, tokio_postgres::Error> {
    if node.exposure == Exposure::Isolated {
        Ok(vec![])
    } else {
        current_settings::pending_restart(session, node).await
    }
}

/// Reads the status. A WAL receiver without a first message may still be rejected by the primary,
/// so it counts as connected only if the same process is there a moment later.
async fn confirmed_status(session: &Session) -> Result<ServerStatus, tokio_postgres::Error> {
    let first = ServerStatus::read(session).await?;
    if !first.is_streaming() || first.has_received_message {
        return Ok(first);
    }
    tokio::time::sleep(RECHECK_DELAY).await;
    let second = ServerStatus::read(session).await?;
    let is_same_receiver = second.receiver_pid == first.receiver_pid;
    Ok(if is_same_receiver { second } else { ServerStatus { receiver_status: None, ..second } })
}

/// Returns the replica's lag in seconds. If WAL is missing, a second reading shows whether it was
/// only in transit.
async fn lag_seconds(
    session: &Session,
    first: &ServerStatus,
) -> Result<Option<f64>, tokio_postgres::Error> {
    match first.lag_bytes() {
        None => return Ok(None),
        Some(0) => return Ok(Some(0.0)),
        Some(_) => {}
    }
    tokio::time::sleep(RECHECK_DELAY).await;
    let second = ServerStatus::read(session).await?;
    if second.replay_lsn >= first.primary_lsn {
        return Ok(Some(RECHECK_DELAY.as_secs_f64()));
    }
    Ok(second.replay_age_seconds)
}
