//! Fetches the batches of one partition from its leader.

use super::{
    batches::{self, Adapter},
    capture::Log,
    cluster::{Cluster, Partition},
    wire::{Link, fine},
};
use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, fetch_request::FetchPartition};
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_model::Error;
use std::{collections::VecDeque, ops::Range, time::Duration};
use tokio::runtime::Handle;

const FETCHED_AT_ONCE: i32 = 8 << 20;

/// One partition on its way into segments.
pub(super) struct Reading {
    handle: Handle,
    node: Node,
    progress: Progress,
    pub partition: Partition,
    link: Option<Link>,
    pub log: Log,
    /// The offset to fetch next, and the one after the last batch that was handed on.
    next: i64,
    pub written: Option<i64>,
    adapter: Adapter,
    pub ready: VecDeque<(Range<i64>, Vec<u8>)>,
}

impl Reading {
    pub fn new(handle: Handle, node: Node, progress: Progress, partition: Partition, log: Log) -> Reading {
        let (next, adapter, ready) = (log.offsets.start, Adapter::default(), VecDeque::new());
        Reading { handle, node, progress, partition, link: None, log, next, written: None, adapter, ready }
    }

    /// The offsets of the next batch; `None` at the end.
    pub fn peek(&mut self) -> Result<Option<Range<i64>>> {
        while self.ready.is_empty() && self.next < self.log.offsets.end {
            let mut bytes = self.handle.clone().block_on(self.fetch())?;
            // The last batch of an answer may be cut off.
            while let Some(size) = batches::size(&bytes).filter(|size| *size <= bytes.len() && self.next < self.log.offsets.end) {
                let mut batch = bytes.split_to(size).to_vec();
                let damaged = |why| Error::integrity(format!("the batch at offset {} of {} {why}", self.next, self.partition.name()));
                let offsets = batches::offsets(&batch).map_err(damaged)?;
                self.next = offsets.end;
                if offsets.start < self.log.offsets.end {
                    self.adapter.adapt(&mut batch);
                    self.log.offsets.end = self.log.offsets.end.max(offsets.end);
                    self.ready.push_back((offsets, batch));
                }
            }
        }
        let end = self.log.offsets.end;
        if let Some(abort) = self.ready.is_empty().then(|| self.adapter.abort_one(end)).flatten() {
            (self.log.offsets.end, self.next) = (end + 1, end + 1);
            self.ready.push_back((end..end + 1, abort));
        }
        Ok(self.ready.front().map(|(offsets, _)| offsets.clone()))
    }

    /// Reads all batches, each with its checksum.
    pub fn count(mut self) -> Result<u64> {
        let mut batches = 0;
        while self.peek()?.is_some() {
            batches += self.ready.drain(..).count() as u64;
        }
        Ok(batches)
    }

    /// A partition may get another leader meanwhile.
    async fn fetch(&mut self) -> Result<Bytes> {
        for tries in (0..300).rev() {
            match self.fetch_once().await {
                _ if self.progress.is_cancelled() => break,
                Err(e) if e.is_transient() && e.code != "topic_deleted" && tries > 0 => {
                    tokio::time::sleep(Duration::from_millis(200)).await
                }
                done => return done,
            }
        }
        Err(Error::conflict("cancelled", "the backup was cancelled"))
    }

    async fn fetch_once(&mut self) -> Result<Bytes> {
        const OUT_OF_RANGE: i16 = 1;
        let (doing, mut link) = (
            format!("reading {}", self.partition.name()),
            match self.link.take() {
                Some(link) => link,
                None => self.connect().await?,
            },
        );
        let from = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_fetch_offset(self.next)
            .with_partition_max_bytes(FETCHED_AT_ONCE);
        let answer =
            link.ask(&FetchRequest::default().with_topics(vec![self.partition.to_fetch.clone().with_partitions(vec![from])])).await?;
        fine(&doing, answer.error_code)?;
        let found = answer.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
        let nothing = || Error::unavailable("engine_busy", format!("Kafka sent no messages while Mainstay was {doing}"));
        if found.error_code == OUT_OF_RANGE {
            return self.skip_deleted().await?.then(Bytes::new).ok_or_else(nothing);
        }
        fine(&doing, found.error_code)?;
        let records = found.records.filter(|bytes| batches::size(bytes).is_some_and(|size| size <= bytes.len())).ok_or_else(nothing)?;
        self.link = Some(link);
        Ok(records)
    }

    async fn now(&self) -> Result<(Cluster, Partition)> {
        let (cluster, own) = (Cluster::read(&self.node).await?, &self.partition);
        let found = cluster.partitions.iter().find(|other| other.to_fetch == own.to_fetch && other.index == own.index).cloned();
        Ok((
            cluster,
            found.ok_or_else(|| Error::unavailable("topic_deleted", format!("the topic {} was deleted during the backup", own.topic)))?,
        ))
    }

    async fn connect(&self) -> Result<Link> {
        let (cluster, partition) = self.now().await?;
        Link::to(&self.node, cluster.leader_of(&partition)?).await
    }

    /// Whether Kafka has deleted old messages since the backup began.
    async fn skip_deleted(&mut self) -> Result<bool> {
        let (cluster, partition) = self.now().await?;
        let start = cluster.spans(&self.node, vec![&partition]).await?.into_values().next().unwrap_or_default().start;
        let is_past = start > self.next;
        if is_past {
            self.next = start.min(self.log.offsets.end);
            self.log.offsets.start = self.next;
        }
        Ok(is_past)
    }
}
