//! The two etcd calls that failover needs: read the keys that have changed, and compare-and-swap a
//! key. etcd's leases are not used, because a new etcd leader restarts the full time of each.
//!
//! The messages are those of etcd's `rpc.proto`, with only the fields that are used.

use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Result,
    leader::{LeaderRecord, VersionedRecord, etcd_version_problem},
};
use std::{
    sync::atomic::{AtomicI64, AtomicUsize, Ordering},
    time::Duration,
};
use tonic::{client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

/// The timeout of a call with the default lease. It grows with the lease.
const TIMEOUT_MS: u64 = 700;

/// A client for the leader keys of one incarnation of etcd.
pub struct Etcd {
    members: Vec<Channel>,
    /// The prefix of all keys, without its last slash. It contains the incarnation, which grows
    /// each time etcd is set up again, because a user's own etcd cannot be emptied.
    prefix: String,
    /// Selects the member that answered last. A failed call advances it.
    member_index: AtomicUsize,
    /// The highest revision that etcd has reported.
    highest_revision: AtomicI64,
    /// After this timeout, the next call goes to another member.
    timeout: Duration,
}

impl Etcd {
    pub fn new(members: Vec<Channel>, incarnation: i64, lease_ms: u64) -> Etcd {
        let timeout =
            Duration::from_millis(TIMEOUT_MS * lease_ms / mainstay_model::leader::DEFAULT_LEASE_MS);
        Etcd {
            members,
            prefix: format!("/mainstay/{incarnation}/primary"),
            member_index: AtomicUsize::new(0),
            highest_revision: AtomicI64::new(0),
            timeout,
        }
    }

    /// Returns the current revision, and the keys that were written after `revision`. An etcd with
    /// a lower revision was restored from a copy, and counts as unreachable.
    pub async fn since(&self, revision: i64) -> Result<(i64, Vec<(ClusterId, VersionedRecord)>)> {
        // In ASCII, `0` follows `/`, so this range covers the whole prefix.
        let [key, range_end] = ["/", "0"].map(|end| format!("{}{end}", self.prefix).into());
        let range = Range { key, range_end, min_mod_revision: revision + 1 };
        let found: RangeResponse = self.call("/etcdserverpb.KV/Range", range).await?;
        let current = found.header.map_or(0, |header| header.revision);
        if current < self.highest_revision.fetch_max(current, Ordering::Relaxed).max(revision) {
            return Err(rolled_back_error());
        }
        Ok((current, found.pairs.into_iter().filter_map(parse_pair).collect()))
    }

    pub async fn get(&self, cluster: &ClusterId) -> Result<Option<VersionedRecord>> {
        let found: RangeResponse = self
            .call("/etcdserverpb.KV/Range", Range { key: self.key_of(cluster), ..Range::default() })
            .await?;
        let unreadable =
            || Error::integrity(format!("the key of {cluster} in etcd is not readable"));
        found
            .pairs
            .into_iter()
            .next()
            .map(|pair| Ok(parse_pair(pair).ok_or_else(unreadable)?.1))
            .transpose()
    }

    /// Replaces the key if it still has `revision` (0 for an absent key). Returns the new revision,
    /// or `None` if the key has changed. After an error it is unknown whether the key was replaced,
    /// or will be.
    pub async fn replace(
        &self,
        cluster: &ClusterId,
        revision: i64,
        key: &LeaderRecord,
    ) -> Result<Option<i64>> {
        let compare = vec![Compare {
            target: MOD_REVISION,
            key: self.key_of(cluster),
            mod_revision: Some(revision),
        }];
        let put = Put {
            key: self.key_of(cluster),
            value: serde_json::to_vec(key).map_err(Error::internal)?,
        };
        let response: TxnResponse = self
            .call("/etcdserverpb.KV/Txn", Txn { compare, success: vec![Op { put: Some(put) }] })
            .await?;
        Ok(response.header.filter(|_| response.succeeded).map(|header| header.revision))
    }

    /// Fails unless this member answers, is part of a majority, and has not lost revisions.
    pub async fn health(&self, member: usize) -> Result<()> {
        let highest = self.highest_revision.load(Ordering::Relaxed);
        let range = Range { key: self.prefix.clone().into(), ..Range::default() };
        let found: RangeResponse =
            self.call_member(member, "/etcdserverpb.KV/Range", range).await?;
        if found.header.is_some_and(|header| header.revision >= highest) {
            Ok(())
        } else {
            Err(rolled_back_error())
        }
    }

    /// Returns why this member cannot be relied on although it answers.
    pub async fn member_problem(&self, member: usize) -> Option<String> {
        let status: Status =
            self.call_member(member, "/etcdserverpb.Maintenance/Status", ()).await.ok()?;
        let list: MemberList =
            self.call_member(member, "/etcdserverpb.Cluster/MemberList", ()).await.ok()?;
        describe_alarm(&status.errors)
            .or_else(|| setup_problem(&status.version, list.members.len()))
    }

    fn key_of(&self, cluster: &ClusterId) -> Vec<u8> {
        format!("{}/{cluster}", self.prefix).into()
    }

    /// Calls the current member once. After a failure, the next call goes to the next member.
    async fn call<Req: prost::Message + 'static, Resp: prost::Message + Default + 'static>(
        &self,
        path: &'static str,
        request: Req,
    ) -> Result<Resp> {
        let member_index = self.member_index.load(Ordering::Relaxed);
        self.call_member(member_index % self.members.len().max(1), path, request)
            .await
            .inspect_err(|_| self.member_index.store(member_index + 1, Ordering::Relaxed))
    }

    async fn call_member<Req, Resp>(
        &self,
        member: usize,
        path: &'static str,
        request: Req,
    ) -> Result<Resp>
    where
        Req: prost::Message + 'static,
        Resp: prost::Message + Default + 'static,
    {
        let mut grpc = Grpc::new(
            self.members.get(member).ok_or_else(|| unavailable("it has no members"))?.clone(),
        );
        let answer = async {
            grpc.ready().await.map_err(unavailable)?;
            let answer = grpc
                .unary(
                    tonic::Request::new(request),
                    PathAndQuery::from_static(path),
                    ProstCodec::<Req, Resp>::default(),
                )
                .await;
            answer.map(tonic::Response::into_inner).map_err(error_from_status)
        };
        tokio::time::timeout(self.timeout, answer)
            .await
            .unwrap_or_else(|_| Err(unavailable("no answer in time")))
    }
}

fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

fn rolled_back_error() -> Error {
    unavailable("it has older data than it had").with_code(ErrorCode::EtcdSetBack)
}

fn unavailable(reason: impl std::fmt::Display) -> Error {
    unusable("etcd does not answer", reason)
}

/// Users see `problem`, and only the log has `detail`.
fn unusable(problem: &str, detail: impl std::fmt::Display) -> Error {
    let show = ActionKind::ShowCoordination.action();
    let message = format!("{problem}, so the primary cannot be changed; see {show}");
    Error::unavailable(ErrorCode::EtcdUnreachable, message)
        .with_action(show)
        .with_internal_detail(detail)
}

fn error_from_status(status: tonic::Status) -> Error {
    use tonic::Code::{DataLoss, PermissionDenied, ResourceExhausted, Unauthenticated};
    let reason = std::error::Error::source(&status).map_or(status.message().into(), root_cause);
    match status.code() {
        ResourceExhausted | PermissionDenied | Unauthenticated | DataLoss => {
            let problem = format!("etcd refuses the request ({reason})");
            unusable(&problem, reason)
        }
        _ => unavailable(reason),
    }
}

/// Explains an alarm, during which etcd still answers reads. `errors` has it as `memberID:1
/// alarm:NOSPACE`.
fn describe_alarm(errors: &[String]) -> Option<String> {
    let state = match errors
        .iter()
        .flat_map(|error| error.split_whitespace())
        .find_map(|word| word.strip_prefix("alarm:"))?
    {
        "NOSPACE" => "is full",
        "CORRUPT" => "has corrupt data",
        _ => "has raised an alarm",
    };
    let rebuild = ActionKind::RebuildEtcd.action();
    Some(format!(
        "etcd {state} and refuses writes, so no replica can take over; run {rebuild}. In an etcd of your own, \
         first remove the cause and run `etcdctl alarm disarm`"
    ))
}

fn setup_problem(version: &str, members: usize) -> Option<String> {
    let too_few = || {
        format!(
            "etcd has only {members} of the three members that it needs to survive the loss of one"
        )
    };
    etcd_version_problem(version).or_else(|| (members < 3).then(too_few))
}

fn parse_pair(pair: Pair) -> Option<(ClusterId, VersionedRecord)> {
    let cluster = ClusterId::parse(str::from_utf8(&pair.key).ok()?.rsplit('/').next()?)?;
    Some((
        cluster,
        VersionedRecord {
            revision: pair.mod_revision,
            record: serde_json::from_slice(&pair.value).ok()?,
        },
    ))
}

/// The value of `Compare::target` that compares the revision of a key's last change.
const MOD_REVISION: i32 = 2;

#[derive(prost::Message)]
struct Range {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    range_end: Vec<u8>,
    #[prost(int64, tag = "10")]
    min_mod_revision: i64,
}

#[derive(prost::Message)]
struct Header {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(prost::Message)]
struct Pair {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(int64, tag = "3")]
    mod_revision: i64,
    #[prost(bytes, tag = "5")]
    value: Vec<u8>,
}

#[derive(prost::Message)]
struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<Pair>,
}

#[derive(prost::Message)]
struct Status {
    #[prost(string, tag = "2")]
    version: String,
    #[prost(string, repeated, tag = "8")]
    errors: Vec<String>,
}

#[derive(prost::Message)]
struct MemberList {
    #[prost(bytes, repeated, tag = "2")]
    members: Vec<Vec<u8>>,
}

/// A test for equality, which is the default of the omitted field `result`.
#[derive(prost::Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes, tag = "3")]
    key: Vec<u8>,
    #[prost(int64, optional, tag = "6")]
    mod_revision: Option<i64>,
}

#[derive(prost::Message)]
struct Put {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    value: Vec<u8>,
}

#[derive(prost::Message)]
struct Op {
    #[prost(message, optional, tag = "2")]
    put: Option<Put>,
}

#[derive(prost::Message)]
struct Txn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<Op>,
}

#[derive(prost::Message)]
struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[cfg(test)]
mod tests {
    #[test]
    fn versions_and_sizes_have_their_rows() {
        let rows = [
            ("3.4.23", 3, ""),
            ("3.6.0-rc.1", 5, ""),
            ("3.5.2", 3, "corrupt"),
            ("3.4.9", 3, "too old"),
            ("3.5.3", 2, "only 2"),
        ];
        for (version, members, part) in rows {
            let doubt = super::setup_problem(version, members).unwrap_or_default();
            assert!(doubt.contains(part), "{version}: {doubt}");
            assert!(doubt.is_empty() == part.is_empty(), "{version}: {doubt}");
        }
    }
}
