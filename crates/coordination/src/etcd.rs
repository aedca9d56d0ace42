//! The two calls of etcd that are needed: read what has changed, and replace a key if it has not. Its leases are not used, as a
//! new etcd leader gives each of them its whole time again.
//!
//! The messages are those of etcd's `rpc.proto`, with only the fields that are used.

use mainstay_model::{
    ClusterId, Error, Result,
    leader::{Key, Versioned},
};
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use tonic::{client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

/// After this the next call goes to another member.
const ATTEMPT: Duration = Duration::from_millis(700);
const PREFIX: &str = "/mainstay/primary/";
/// The first text after all that begin with the prefix.
const END: &str = "/mainstay/primary0";

pub struct Etcd {
    members: Vec<Channel>,
    /// The one that answered last.
    turn: AtomicUsize,
}

impl Etcd {
    pub fn new(members: Vec<Channel>) -> Etcd {
        Etcd { members, turn: AtomicUsize::new(0) }
    }

    /// The keys that were written after this revision, and the revision now. An etcd that is behind it was set back to a copy,
    /// and counts as one that does not answer.
    pub async fn since(&self, revision: i64) -> Result<(i64, Vec<(ClusterId, Versioned)>)> {
        let range = Range { key: PREFIX.into(), range_end: END.into(), min_mod_revision: revision + 1 };
        let found: Found = self.call("/etcdserverpb.KV/Range", range).await?;
        let now = found.header.map_or(0, |header| header.revision);
        if now < revision {
            return Err(silent("it has older data than it had"));
        }
        Ok((now, found.pairs.into_iter().filter_map(read).collect()))
    }

    pub async fn get(&self, cluster: &ClusterId) -> Result<Option<Versioned>> {
        let found: Found = self.call("/etcdserverpb.KV/Range", Range { key: name(cluster), ..Range::default() }).await?;
        let unreadable = || Error::integrity(format!("the key of {cluster} in etcd is not readable"));
        found.pairs.into_iter().next().map(|pair| Ok(read(pair).ok_or_else(unreadable)?.1)).transpose()
    }

    /// The new revision, or `None` if the key has another than `revision`, which is 0 for one that is absent. After an error it
    /// is unknown whether the key was replaced, or will be.
    pub async fn replace(&self, cluster: &ClusterId, revision: i64, key: &Key) -> Result<Option<i64>> {
        let compare = vec![Compare { target: MOD_REVISION, key: name(cluster), mod_revision: Some(revision) }];
        let put = Put { key: name(cluster), value: serde_json::to_vec(key).map_err(Error::internal)? };
        let done: Done = self.call("/etcdserverpb.KV/Txn", Txn { compare, success: vec![Op { put: Some(put) }] }).await?;
        Ok(done.header.filter(|_| done.succeeded).map(|header| header.revision))
    }

    /// An error unless this member answers and is part of a majority.
    pub async fn health(&self, member: usize) -> Result<()> {
        self.ask::<_, Found>(member, "/etcdserverpb.KV/Range", Range { key: END.into(), ..Range::default() }).await.map(drop)
    }

    async fn call<Q: prost::Message + 'static, A: prost::Message + Default + 'static>(&self, path: &'static str, request: Q) -> Result<A> {
        let turn = self.turn.load(Ordering::Relaxed);
        self.ask(turn % self.members.len().max(1), path, request).await.inspect_err(|_| self.turn.store(turn + 1, Ordering::Relaxed))
    }

    async fn ask<Q, A>(&self, member: usize, path: &'static str, request: Q) -> Result<A>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        let mut grpc = Grpc::new(self.members.get(member).ok_or_else(|| silent("it has no members"))?.clone());
        let answer = async {
            grpc.ready().await.map_err(silent)?;
            let answer = grpc.unary(tonic::Request::new(request), PathAndQuery::from_static(path), ProstCodec::<Q, A>::default()).await;
            answer.map(tonic::Response::into_inner).map_err(|status| silent(status.message()))
        };
        tokio::time::timeout(ATTEMPT, answer).await.unwrap_or_else(|_| Err(silent("no answer in time")))
    }
}

fn silent(why: impl std::fmt::Display) -> Error {
    let sentence = "etcd does not answer, so the primary cannot be changed; see `mainstay coordination show`";
    Error::unavailable("etcd_unreachable", sentence).with_inside(why)
}

fn name(cluster: &ClusterId) -> Vec<u8> {
    format!("{PREFIX}{cluster}").into()
}

fn read(pair: Pair) -> Option<(ClusterId, Versioned)> {
    let cluster = ClusterId::parse(str::from_utf8(&pair.key).ok()?.strip_prefix(PREFIX)?)?;
    Some((cluster, Versioned { revision: pair.mod_revision, key: serde_json::from_slice(&pair.value).ok()? }))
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
struct Found {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<Pair>,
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
struct Done {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(bool, tag = "2")]
    succeeded: bool,
}
