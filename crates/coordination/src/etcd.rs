//! The two calls of etcd that failover needs: read what has changed, and replace a key if it has
//! not. Its leases are not used, as a new etcd leader gives each of them its whole time again.
//!
//! The messages are those of etcd's `rpc.proto`, with only the fields that are used.

use mainstay_model::{
    ClusterId, Error, ErrorCode, Result,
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

pub struct Etcd {
    members: Vec<Channel>,
    /// Of all keys, without its last slash. Each life has its own, as an etcd of the user cannot be
    /// emptied.
    folder: String,
    /// The one that answered last.
    turn: AtomicUsize,
    /// The highest revision that it has had.
    highest: AtomicI64,
    /// After this the next call goes to another member.
    timeout: Duration,
}

impl Etcd {
    pub fn new(members: Vec<Channel>, life: i64, lease_ms: u64) -> Etcd {
        let timeout =
            Duration::from_millis(TIMEOUT_MS * lease_ms / mainstay_model::leader::DEFAULT_LEASE_MS);
        Etcd {
            members,
            folder: format!("/mainstay/{life}/primary"),
            turn: AtomicUsize::new(0),
            highest: AtomicI64::new(0),
            timeout,
        }
    }

    /// The keys that were written after this revision, and the revision now. An etcd that is behind
    /// it was set back to a copy, and counts as one that does not answer.
    pub async fn since(&self, revision: i64) -> Result<(i64, Vec<(ClusterId, VersionedRecord)>)> {
        // `0` follows `/`.
        let [key, range_end] = ["/", "0"].map(|end| format!("{}{end}", self.folder).into());
        let range = Range { key, range_end, min_mod_revision: revision + 1 };
        let found: RangeResponse = self.call("/etcdserverpb.KV/Range", range).await?;
        let now = found.header.map_or(0, |header| header.revision);
        if now < self.highest.fetch_max(now, Ordering::Relaxed).max(revision) {
            return Err(set_back());
        }
        Ok((now, found.pairs.into_iter().filter_map(read).collect()))
    }

    pub async fn get(&self, cluster: &ClusterId) -> Result<Option<VersionedRecord>> {
        let found: RangeResponse = self
            .call("/etcdserverpb.KV/Range", Range { key: self.name(cluster), ..Range::default() })
            .await?;
        let unreadable =
            || Error::integrity(format!("the key of {cluster} in etcd is not readable"));
        found
            .pairs
            .into_iter()
            .next()
            .map(|pair| Ok(read(pair).ok_or_else(unreadable)?.1))
            .transpose()
    }

    /// The new revision, or `None` if the key has another than `revision`, which is 0 for one that
    /// is absent. After an error it is unknown whether the key was replaced, or will be.
    pub async fn replace(
        &self,
        cluster: &ClusterId,
        revision: i64,
        key: &LeaderRecord,
    ) -> Result<Option<i64>> {
        let compare = vec![Compare {
            target: MOD_REVISION,
            key: self.name(cluster),
            mod_revision: Some(revision),
        }];
        let put = Put {
            key: self.name(cluster),
            value: serde_json::to_vec(key).map_err(Error::internal)?,
        };
        let done: TxnResponse = self
            .call("/etcdserverpb.KV/Txn", Txn { compare, success: vec![Op { put: Some(put) }] })
            .await?;
        Ok(done.header.filter(|_| done.succeeded).map(|header| header.revision))
    }

    /// An error unless this member answers, is part of a majority, and was not set back.
    pub async fn health(&self, member: usize) -> Result<()> {
        let had = self.highest.load(Ordering::Relaxed);
        let range = Range { key: self.folder.clone().into(), ..Range::default() };
        let found: RangeResponse = self.ask(member, "/etcdserverpb.KV/Range", range).await?;
        if found.header.is_some_and(|header| header.revision >= had) {
            Ok(())
        } else {
            Err(set_back())
        }
    }

    /// Why this member, which answers, cannot be relied on.
    pub async fn doubt(&self, member: usize) -> Option<String> {
        let status: Status = self.ask(member, "/etcdserverpb.Maintenance/Status", ()).await.ok()?;
        let list: MemberList =
            self.ask(member, "/etcdserverpb.Cluster/MemberList", ()).await.ok()?;
        alarm(&status.errors).or_else(|| doubt(&status.version, list.members.len()))
    }

    fn name(&self, cluster: &ClusterId) -> Vec<u8> {
        format!("{}/{cluster}", self.folder).into()
    }

    async fn call<Q: prost::Message + 'static, A: prost::Message + Default + 'static>(
        &self,
        path: &'static str,
        request: Q,
    ) -> Result<A> {
        let turn = self.turn.load(Ordering::Relaxed);
        self.ask(turn % self.members.len().max(1), path, request)
            .await
            .inspect_err(|_| self.turn.store(turn + 1, Ordering::Relaxed))
    }

    async fn ask<Q, A>(&self, member: usize, path: &'static str, request: Q) -> Result<A>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        let mut grpc =
            Grpc::new(self.members.get(member).ok_or_else(|| silent("it has no members"))?.clone());
        let answer = async {
            grpc.ready().await.map_err(silent)?;
            let answer = grpc
                .unary(
                    tonic::Request::new(request),
                    PathAndQuery::from_static(path),
                    ProstCodec::<Q, A>::default(),
                )
                .await;
            answer.map(tonic::Response::into_inner).map_err(failure)
        };
        tokio::time::timeout(self.timeout, answer)
            .await
            .unwrap_or_else(|_| Err(silent("no answer in time")))
    }
}

fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), innermost)
}

fn set_back() -> Error {
    silent("it has older data than it had").with_code(ErrorCode::EtcdSetBack)
}

fn silent(why: impl std::fmt::Display) -> Error {
    let sentence =
        "etcd does not answer, so the primary cannot be changed; see `mainstay coordination show`";
    Error::unavailable(ErrorCode::EtcdUnreachable, sentence).with_internal_detail(why)
}

fn failure(status: tonic::Status) -> Error {
    use tonic::Code::{DataLoss, PermissionDenied, ResourceExhausted, Unauthenticated};
    let why = std::error::Error::source(&status).map_or(status.message().into(), innermost);
    match status.code() {
        ResourceExhausted | PermissionDenied | Unauthenticated | DataLoss => {
            let sentence = format!(
                "etcd refuses the request ({why}), so the primary cannot be changed; see `mainstay coordination show`"
            );
            Error { message: sentence, ..silent(why) }
        }
        _ => silent(why),
    }
}

/// With an alarm, etcd still answers reads. `errors` has it as `memberID:1 alarm:NOSPACE`.
fn alarm(errors: &[String]) -> Option<String> {
    let what = match errors
        .iter()
        .flat_map(|error| error.split_whitespace())
        .find_map(|word| word.strip_prefix("alarm:"))?
    {
        "NOSPACE" => "is full",
        "CORRUPT" => "has corrupt data",
        _ => "has raised an alarm",
    };
    Some(format!(
        "etcd {what} and refuses writes, so no replica can take over; run `mainstay coordination rebuild`. In an etcd of your own, \
         first remove the cause and run `etcdctl alarm disarm`"
    ))
}

fn doubt(version: &str, members: usize) -> Option<String> {
    let too_few = || {
        format!(
            "etcd has only {members} of the three members that it needs to survive the loss of one"
        )
    };
    etcd_version_problem(version).or_else(|| (members < 3).then(too_few))
}

fn read(pair: Pair) -> Option<(ClusterId, VersionedRecord)> {
    let cluster = ClusterId::parse(str::from_utf8(&pair.key).ok()?.rsplit('/').next()?)?;
    Some((
        cluster,
        VersionedRecord {
            revision: pair.mod_revision,
            record: serde_json::from_slice(&pair.value).ok()?,
        },
    ))
}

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

/// For equality.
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
            let doubt = super::doubt(version, members).unwrap_or_default();
            assert!(doubt.contains(part), "{version}: {doubt}");
            assert!(doubt.is_empty() == part.is_empty(), "{version}: {doubt}");
        }
    }
}
