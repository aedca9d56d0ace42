//! Calls etcd's JSON gateway as `root`, and probes a node.

use super::config::{self, CLIENT_SOCKET, METRICS_SOCKET};
use crate::http::{Api, HttpTarget, JsonResponse, elements, text};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
};
use mainstay_engine_support::{observe_without_server, start_parameters};
use mainstay_model::{
    ActionKind, ErrorCode, Message, Secret, Time,
    amount::parse_size,
    node::{EngineState, NodeObservation, NodeRole, PositionUnit, WalPosition},
};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// An auth revision that is never reached. A token is valid only while no account has changed after
/// the auth revision in its claims.
const FUTURE_AUTH_REVISION: u64 = 1 << 52;
/// The gRPC status code for a request that the user may not make.
const PERMISSION_DENIED: u64 = 7;
/// No user can have this name, as it has a space.
const UNKNOWN_USER: &str = "no user";
pub(super) const ROOT: &str = "root";
pub(super) const NO_MAJORITY: &str = "it is not connected to a majority of the nodes";

/// Returns a client for the node that is logged in as `root`.
pub(super) fn root_api(node: &Node) -> Api {
    let target = match node.exposure {
        Exposure::Served => HttpTarget::Tcp((node.plan.address, node.plan.port).into()),
        Exposure::Isolated => HttpTarget::Socket(node.paths.sockets.join(CLIENT_SOCKET)),
    };
    Api::new(&node.plan.name, target, token(node, ROOT, FUTURE_AUTH_REVISION))
}

/// Returns a client for another node of the cluster that is logged in as `root`.
pub(super) fn peer_root_api(node: &Node, peer: &ClusterPeer) -> Api {
    Api::new(
        &peer.name,
        HttpTarget::Tcp((peer.address, peer.port).into()),
        token(node, ROOT, FUTURE_AUTH_REVISION),
    )
}

fn token(node: &Node, user: &str, revision: u64) -> String {
    crate::derived_credentials::sign_token(node, json!({ "username": user, "revision": revision }))
}

/// Posts a request to the v3 API, and returns the body of a successful response.
pub(super) async fn call(api: &Api, action: &str, path: &str, body: Value) -> Result<Value> {
    api.call(action, Method::POST, &format!("/v3/{path}"), Some(&body)).await
}

/// Tries a password. It changes no account, so the tokens of clients stay valid.
pub(super) async fn log_in(api: &Api, name: &str, password: &Secret) -> Result<JsonResponse> {
    let login = json!({ "name": name, "password": password.reveal() });
    api.fetch(Method::POST, "/v3/auth/authenticate", Some(&login)).await
}

/// Parses a 64-bit number. The gateway sends these as strings, and omits a zero.
pub(super) fn parse_number(value: &Value) -> u64 {
    text(value).parse().unwrap_or(0)
}

pub(super) fn encode_key(key: impl AsRef<[u8]>) -> String {
    STANDARD.encode(key)
}

/// Returns the encoded `key` and `range_end` of the keys with this prefix, which may be empty.
pub(super) fn prefix_range(prefix: &str) -> [String; 2] {
    // UTF-8 has no byte 0xff, so the last byte can be incremented. A zero byte stands for the first
    // key in `key`, and for the last key in `range_end`.
    let first = if prefix.is_empty() { "\0" } else { prefix };
    let mut end = prefix.as_bytes().to_vec();
    let last = end.pop().map_or(0, |byte| byte + 1);
    end.push(last);
    [encode_key(first), encode_key(end)]
}

/// Returns a client that is logged in as `user`. Reads need a token with exactly the current auth
/// revision.
async fn reader_api(node: &Node, user: &str, timeout: Duration) -> Result<Api> {
    let api = root_api(node).with_timeout(timeout);
    let status = call(&api, "reading keys", "auth/status", json!({})).await?;
    let authorization = token(node, user, parse_number(&status["authRevision"]));
    Ok(Api { authorization, ..api })
}

/// Reads a range of keys.
pub(super) async fn read_range(node: &Node, request: Value, timeout: Duration) -> Result<Value> {
    call(&reader_api(node, ROOT, timeout).await?, "reading keys", "kv/range", request).await
}

/// Whether the server checks permissions in nested transactions. The version does not tell, as
/// distributions backport the fix. So a user without any permission tries to count a key.
pub(super) async fn checks_nested_transactions(node: &Node) -> Result<bool> {
    let api = reader_api(node, UNKNOWN_USER, Duration::from_secs(10)).await?;
    let count = json!({ "request_range": { "key": encode_key([0]), "count_only": true } });
    let nested = json!({ "success": [{ "request_txn": { "success": [count] } }] });
    let response = api.fetch(Method::POST, "/v3/kv/txn", Some(&nested)).await?;
    if response.status.is_success() {
        Ok(false)
    } else if response.body["code"] == PERMISSION_DENIED {
        Ok(true)
    } else {
        Err(api.refusal_error("checking that it enforces the limits of users", &response))
    }
}

/// A member's response to a status request. Its `position.bytes` is the revision, and `bytes` is
/// the size of its database.
pub(super) struct Status {
    pub member: String,
    pub position: WalPosition,
    pub has_leader: bool,
    pub is_learner: bool,
    bytes: u64,
    alarms: Vec<String>,
}

/// Reads the cluster ID and the revision from a response's header.
pub(super) fn parse_position(response: &Value) -> WalPosition {
    let header = &response["header"];
    let revision = parse_number(&header["revision"]);
    WalPosition {
        history: text(&header["cluster_id"]).into(),
        text: format!("revision {revision}"),
        bytes: revision,
        unit: PositionUnit::Changes,
    }
}

pub(super) async fn read_status(api: &Api) -> Result<Status> {
    let response = call(api, "asking for its status", "maintenance/status", json!({})).await?;
    Ok(Status {
        member: text(&response["header"]["member_id"]).into(),
        position: parse_position(&response),
        has_leader: parse_number(&response["leader"]) != 0,
        is_learner: response["isLearner"] == true,
        bytes: parse_number(&response["dbSize"]),
        alarms: elements(&response["errors"]).map(|error| text(error).to_string()).collect(),
    })
}

impl Status {
    fn has_alarm(&self, name: &str) -> bool {
        self.alarms.iter().any(|alarm| alarm.contains(name))
    }

    /// Whether the database has reached its quota. The size is compared too, because after the
    /// quota is lowered, only the next write raises the alarm.
    fn is_full(&self, quota: Option<u64>) -> bool {
        self.has_alarm("NOSPACE") || quota.is_some_and(|quota| self.bytes >= quota)
    }

    /// Returns the reason why the member refuses writes, if it does.
    fn write_block_reason(&self, node: &Node, quota: Option<u64>) -> Option<Message> {
        if self.has_alarm("CORRUPT") {
            return Some(
                "etcd reports that its nodes have different data; restore a backup".into(),
            );
        }
        self.is_full(quota).then(|| {
            let restart = ActionKind::RestartCluster.on(&node.plan.cluster_name);
            let text = format!(
                "the database has reached quota-backend-bytes; raise that setting, or delete keys, \
                 then run {restart}"
            );
            Message::new(text, [restart])
        })
    }
}

async fn current_quota(node: &Node) -> Option<u64> {
    parse_size(start_parameters::in_force(node).await.ok()?.get(config::QUOTA)?)
}

/// Reports a member that has a leader as a ready primary, and one without a leader as starting.
pub(super) async fn probe(node: &Node, now: Time) -> NodeObservation {
    let without_quorum = NodeObservation {
        state: EngineState::Starting,
        link_up: Some(false),
        ..NodeObservation::unknown(now, NO_MAJORITY)
    };
    match read_status(&root_api(node).with_timeout(Duration::from_millis(1800))).await {
        Ok(status) if status.has_leader => {
            let blocked = status.write_block_reason(node, current_quota(node).await);
            NodeObservation {
                state: EngineState::Ready,
                role: Some(NodeRole::Primary),
                detail: None,
                blocked: blocked.as_ref().map(|reason| reason.text.clone()),
                actions: blocked.map(|reason| reason.actions).unwrap_or_default(),
                position: Some(status.position),
                pending_settings: start_parameters::pending_settings(&config::parameters(), node)
                    .await
                    .unwrap_or_default(),
                ..NodeObservation::unknown(now, "")
            }
        }
        Ok(_) => without_quorum,
        Err(e) if e.code == ErrorCode::NoServer => observe_without_server(node, now).await,
        Err(e) if e.code == ErrorCode::EngineSilent && lacks_leader(node).await => without_quorum,
        Err(e) => NodeObservation::unknown(now, e.message),
    }
}

/// Asks the metrics whether the node has no leader. A node that has had no quorum since its start
/// accepts client connections, but answers no request.
async fn lacks_leader(node: &Node) -> bool {
    let metrics = Api::new(
        &node.plan.name,
        HttpTarget::Socket(node.paths.sockets.join(METRICS_SOCKET)),
        String::new(),
    );
    let Ok(response) =
        metrics.with_timeout(Duration::from_millis(700)).send(Method::GET, "/metrics", None).await
    else {
        return false;
    };
    response
        .text()
        .await
        .is_ok_and(|body| body.lines().any(|line| line == "etcd_server_has_leader 0"))
}

/// Compacts and defragments a full database, and clears its `NOSPACE` alarm, which blocks writes.
/// If the database is still too large, the next write raises the alarm again.
pub(super) async fn reclaim_space(node: &Node) -> Result<()> {
    let api = root_api(node).with_timeout(Duration::from_secs(600));
    let status = read_status(&api).await?;
    let quota = current_quota(node).await;
    if status.is_full(quota) {
        // Compaction is not needed if the quota was raised. Clients cannot compact, as only `root`
        // may, and deleted keys take space until a compaction.
        let is_over_80_percent = quota.is_some_and(|quota| status.bytes > quota / 10 * 8);
        if is_over_80_percent {
            let compaction = json!({ "revision": status.position.bytes, "physical": true });
            let response = api.fetch(Method::POST, "/v3/kv/compaction", Some(&compaction)).await?;
            if !response.status.is_success() && !response.reason().contains("has been compacted") {
                return Err(api.refusal_error("compacting its database", &response));
            }
        }
        call(&api, "defragmenting its database", "maintenance/defragment", json!({})).await?;
        clear_space_alarms(&api, &status.member).await?;
    }
    Ok(())
}

/// Clears the `NOSPACE` alarms of this member and of former members: a snapshot has the alarms of
/// the cluster that it was taken from.
async fn clear_space_alarms(api: &Api, member_id: &str) -> Result<()> {
    const ACTION: &str = "allowing writes again";
    let members = call(api, ACTION, "cluster/member/list", json!({})).await?;
    let alarms =
        call(api, ACTION, "maintenance/alarm", json!({ "action": "GET", "alarm": "NOSPACE" }))
            .await?;
    let alarmed_members: Vec<_> =
        elements(&alarms["alarms"]).map(|alarm| text(&alarm["memberID"])).collect();
    for id in alarmed_members {
        if id == member_id || elements(&members["members"]).all(|member| member["ID"] != id) {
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
