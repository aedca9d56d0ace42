//! Calls etcd's JSON gateway as `root`, and probes a node.

use super::config::{self, CLIENT_SOCKET, METRICS_SOCKET};
use crate::http::{Api, HttpTarget, JsonResponse, elements, text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
};
use mainstay_engine_support::{start_parameters, without_server};
use mainstay_model::{
    ErrorCode, Secret, Time,
    amount::parse_size,
    node::{EngineState, NodeObservation, NodeRole, PositionUnit, WalPosition},
};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// A token counts while no account changed after the revision in it.
const EVERY_REVISION: u64 = 1 << 52;
pub(super) const NO_MAJORITY: &str = "it is not connected to a majority of the nodes";

pub(super) fn root(node: &Node) -> Api {
    let at = match node.exposure {
        Exposure::Served => HttpTarget::Tcp((node.plan.address, node.plan.port).into()),
        Exposure::Isolated => HttpTarget::Socket(node.paths.sockets.join(CLIENT_SOCKET)),
    };
    Api::new(&node.plan.name, at, token(node, EVERY_REVISION))
}

pub(super) fn root_at(node: &Node, other: &ClusterPeer) -> Api {
    Api::new(
        &other.name,
        HttpTarget::Tcp((other.address, other.port).into()),
        token(node, EVERY_REVISION),
    )
}

fn token(node: &Node, revision: u64) -> String {
    crate::derived_credentials::token(node, json!({ "username": "root", "revision": revision }))
}

pub(super) async fn call(api: &Api, doing: &str, path: &str, body: Value) -> Result<Value> {
    api.call(doing, Method::POST, &format!("/v3/{path}"), Some(&body)).await
}

/// Tries a password. It changes no account, so the tokens of clients stay valid.
pub(super) async fn log_in(api: &Api, name: &str, password: &Secret) -> Result<JsonResponse> {
    let login = json!({ "name": name, "password": password.reveal() });
    api.fetch(Method::POST, "/v3/auth/authenticate", Some(&login)).await
}

/// Numbers come as strings, and zero is left out.
pub(super) fn number(value: &Value) -> u64 {
    text(value).parse().unwrap_or(0)
}

pub(super) fn encoded(key: impl AsRef<[u8]>) -> String {
    STANDARD.encode(key)
}

/// Returns the encoded `key` and `range_end` of the keys with this prefix, which may be empty.
pub(super) fn prefix_range(prefix: &str) -> [String; 2] {
    // No byte of a text is 0xff. A zero byte stands for the first and for the last key.
    let first = if prefix.is_empty() { "\0" } else { prefix };
    let mut end = prefix.as_bytes().to_vec();
    let last = end.pop().map_or(0, |byte| byte + 1);
    end.push(last);
    [encoded(first), encoded(end)]
}

/// Reads keys. For that, the token must have exactly the current revision of the accounts.
pub(super) async fn range(node: &Node, request: Value, within: Duration) -> Result<Value> {
    let api = root(node).with_timeout(within);
    let revision =
        number(&call(&api, "reading keys", "auth/status", json!({})).await?["authRevision"]);
    call(&Api { authorization: token(node, revision), ..api }, "reading keys", "kv/range", request)
        .await
}

pub(super) struct Status {
    pub member: String,
    pub position: WalPosition,
    pub has_leader: bool,
    pub is_learner: bool,
    bytes: u64,
    alarms: Vec<String>,
}

pub(super) fn position(answer: &Value) -> WalPosition {
    let (header, revision) = (&answer["header"], number(&answer["header"]["revision"]));
    WalPosition {
        history: text(&header["cluster_id"]).into(),
        text: format!("revision {revision}"),
        bytes: revision,
        unit: PositionUnit::Changes,
    }
}

pub(super) async fn status(api: &Api) -> Result<Status> {
    let said = call(api, "asking for its status", "maintenance/status", json!({})).await?;
    Ok(Status {
        member: text(&said["header"]["member_id"]).into(),
        position: position(&said),
        has_leader: number(&said["leader"]) != 0,
        is_learner: said["isLearner"] == true,
        bytes: number(&said["dbSize"]),
        alarms: elements(&said["errors"]).map(|error| text(error).to_string()).collect(),
    })
}

impl Status {
    fn has_alarm(&self, name: &str) -> bool {
        self.alarms.iter().any(|alarm| alarm.contains(name))
    }

    /// Under a quota that was lowered, only the next write raises the alarm.
    fn is_full(&self, quota: Option<u64>) -> bool {
        self.has_alarm("NOSPACE") || quota.is_some_and(|quota| self.bytes >= quota)
    }

    fn blocked(&self, node: &Node, quota: Option<u64>) -> Option<String> {
        let cluster = &node.plan.cluster_name;
        let full = || {
            format!(
                "the database has reached quota-backend-bytes; raise that setting, or delete keys, then run \
                 `mainstay cluster restart {cluster}`"
            )
        };
        let corrupt =
            || "etcd reports that its nodes have different data; restore a backup".to_string();
        self.has_alarm("CORRUPT").then(corrupt).or_else(|| self.is_full(quota).then(full))
    }
}

async fn quota(node: &Node) -> Option<u64> {
    parse_size(start_parameters::in_force(node).await.ok()?.get(config::QUOTA)?)
}

pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    let alone = NodeObservation {
        state: EngineState::Starting,
        link_up: Some(false),
        ..NodeObservation::unknown(now, NO_MAJORITY)
    };
    match status(&root(node).with_timeout(Duration::from_millis(1800))).await {
        Ok(status) if status.has_leader => NodeObservation {
            state: EngineState::Ready,
            role: Some(NodeRole::Primary),
            detail: None,
            blocked: status.blocked(node, quota(node).await),
            position: Some(status.position),
            pending_settings: start_parameters::waiting(&config::parameters(), node)
                .await
                .unwrap_or_default(),
            ..NodeObservation::unknown(now, "")
        },
        Ok(_) => alone,
        Err(e) if e.code == ErrorCode::NoServer => without_server(node, now).await,
        Err(e) if e.code == ErrorCode::EngineSilent && lacks_leader(node).await => alone,
        Err(e) => NodeObservation::unknown(now, e.message),
    }
}

/// A node that has not found a majority since its start accepts connections of clients, but answers
/// none.
async fn lacks_leader(node: &Node) -> bool {
    let metrics = Api::new(
        &node.plan.name,
        HttpTarget::Socket(node.paths.sockets.join(METRICS_SOCKET)),
        String::new(),
    );
    let Ok(answer) =
        metrics.with_timeout(Duration::from_millis(700)).send(Method::GET, "/metrics", None).await
    else {
        return false;
    };
    answer.text().await.is_ok_and(|all| all.lines().any(|line| line == "etcd_server_has_leader 0"))
}

/// A full database stays closed for writes until its alarm is cleared. If it is still too large,
/// the next write closes it again.
pub(super) async fn reclaim_space(node: &Node) -> Result<()> {
    let api = root(node).with_timeout(Duration::from_secs(600));
    let status = status(&api).await?;
    let quota = quota(node).await;
    if status.is_full(quota) {
        // Unless the quota was raised. Only `root` may compact, and deleted keys take room until
        // then.
        if quota.is_some_and(|quota| status.bytes > quota / 10 * 8) {
            let compaction = json!({ "revision": status.position.bytes, "physical": true });
            let answer = api.fetch(Method::POST, "/v3/kv/compaction", Some(&compaction)).await?;
            if !answer.status.is_success() && !answer.reason().contains("has been compacted") {
                return Err(api.refused("compacting its database", &answer));
            }
        }
        call(&api, "defragmenting its database", "maintenance/defragment", json!({})).await?;
        disarm(&api, &status.member).await?;
    }
    Ok(())
}

/// Clears the alarm of this member, and of those that are gone: a snapshot has the alarms of the
/// cluster that it was taken from.
async fn disarm(api: &Api, own: &str) -> Result<()> {
    const ACTION: &str = "allowing writes again";
    let members = call(api, ACTION, "cluster/member/list", json!({})).await?;
    let alarms =
        call(api, ACTION, "maintenance/alarm", json!({ "action": "GET", "alarm": "NOSPACE" }))
            .await?;
    let raised: Vec<_> =
        elements(&alarms["alarms"]).map(|alarm| text(&alarm["memberID"])).collect();
    for id in raised {
        if id == own || elements(&members["members"]).all(|member| member["ID"] != id) {
            call(
                api,
                ACTION,
                "maintenance/alarm",
                json!({ "action": "DEACTIVATE", "memberID": id, "alarm": "NOSPACE" }),
            )
            .await?;
        }
    }
    Ok(())
}
