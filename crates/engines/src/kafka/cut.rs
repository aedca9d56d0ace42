//! Finds a consistent cut: offsets at which a backup can end without dividing a transaction.
//!
//! Kafka writes the markers of a commit to its partitions one after the other, so end offsets that
//! are read at an arbitrary moment may include only some of them. The partitions do not show which
//! markers belong together: before transaction version 2, which librdkafka does not use, all
//! transactions of a producer have the same epoch. But a producer's coordinator writes markers only
//! in the states `PrepareCommit` and `PrepareAbort`, and starts no transaction before the previous
//! one has all its markers. End offsets that are read while the producer stays in one other state
//! therefore include all markers of its earlier transactions, and none of a later one.
//!
//! Busy producers are never in such a state at the same time, so each gets its own end offsets. The
//! backup extends to the latest of them, and aborts any transaction that a producer has committed
//! after its own end offsets.

use async_trait::async_trait;
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

/// Messages that are written during the search have to fit into memory, so a long search is
/// abandoned and retried.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The coordinator's description of a transactional ID.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TransactionStatus {
    pub producer: i64,
    pub epoch: i16,
    /// When the last transaction began. This tells the transactions of one epoch apart, because
    /// each takes at least five consecutive requests that write to a log.
    pub start_time_ms: i64,
    pub state: String,
}

impl TransactionStatus {
    fn writes_no_markers(&self) -> bool {
        ["Empty", "Ongoing", "CompleteCommit", "CompleteAbort"].contains(&self.state.as_str())
    }
}

/// The requests to a running cluster that the search needs. Partitions are numbered from 0.
#[async_trait]
pub(super) trait TransactionObserver: Send {
    /// Lists every transactional ID with its producer ID.
    async fn list_producers(&mut self) -> Result<Vec<(String, i64)>>;
    /// Returns the status of these transactional IDs, except for expired ones.
    async fn describe_transactions(
        &mut self,
        ids: &[String],
    ) -> Result<BTreeMap<String, TransactionStatus>>;
    /// Returns the high watermarks of these partitions, in the same order.
    async fn high_watermarks(&mut self, partitions: &[usize]) -> Result<Vec<i64>>;
}

/// A consistent cut. Each list has one offset for each partition, in the order of their numbers.
pub(super) struct Cut {
    /// Every marker before these offsets is kept.
    pub floor: Vec<i64>,
    /// Every transaction that is kept has its markers before these offsets.
    pub ends: Vec<i64>,
    /// Each transactional producer's own end offsets, by its producer ID.
    by_producer: BTreeMap<i64, Arc<Vec<i64>>>,
}

impl Cut {
    /// Whether the cluster has transactional producers.
    pub fn has_producers(&self) -> bool {
        !self.by_producer.is_empty()
    }

    /// Whether the marker at this offset stays as it is. Otherwise it has to become an abort
    /// marker.
    pub fn keeps_marker(&self, producer: i64, partition: usize, offset: i64) -> bool {
        // A producer that was not listed has started after the floor was read.
        let producer_ends = self.by_producer.get(&producer);
        offset < producer_ends.map_or(self.floor[partition], |ends| ends[partition])
    }
}

/// Finds a cut that includes every transaction that was committed before this call.
pub(super) async fn find_cut(
    observer: &mut impl TransactionObserver,
    partitions: usize,
) -> Result<Cut> {
    let started = Instant::now();
    let all_partitions: Vec<usize> = (0..partitions).collect();
    // A transactional ID gets a new producer ID when its epochs are used up, so the IDs are listed
    // both before and after the floor is read.
    let mut listed = observer.list_producers().await?;
    let floor = observer.high_watermarks(&all_partitions).await?;
    listed.extend(observer.list_producers().await?);
    // The transactional IDs that have no end offsets yet, each with its producer IDs.
    let mut pending = BTreeMap::<String, BTreeSet<i64>>::new();
    for (id, producer) in listed {
        pending.entry(id).or_default().insert(producer);
    }
    let mut cut = Cut { ends: floor.clone(), floor, by_producer: BTreeMap::new() };
    let mut watches_all = true;
    while let Some(id) = pending.keys().next() {
        if started.elapsed() > SEARCH_TIMEOUT {
            return Err(always_committing_error(id));
        }
        // Reading thousands of idle partitions can take longer than a transaction, so every second
        // round skips them.
        let (watched, idle): (Vec<usize>, Vec<usize>) =
            (0..partitions).partition(|index| watches_all || cut.ends[*index] != cut.floor[*index]);
        watches_all = !watches_all;
        let ids: Vec<String> = pending.keys().cloned().collect();
        let before = observer.describe_transactions(&ids).await?;
        let watched_ends = observer.high_watermarks(&watched).await?;
        let after = observer.describe_transactions(&ids).await?;
        cut.ends = observer.high_watermarks(&all_partitions).await?;
        // A skipped partition was written to after all, so this round's offsets are incomplete.
        if idle.iter().any(|index| cut.ends[*index] != cut.floor[*index]) {
            continue;
        }
        let mut ends = cut.floor.clone();
        for (index, end) in watched.into_iter().zip(watched_ends) {
            ends[index] = end;
        }
        let ends = Arc::new(ends);
        // The offsets are valid for each producer that stayed in one state without markers.
        for id in &ids {
            let status = after.get(id);
            if status == before.get(id) && status.is_none_or(TransactionStatus::writes_no_markers) {
                let producers = pending.remove(id).unwrap_or_default();
                for producer in producers.into_iter().chain(status.map(|status| status.producer)) {
                    cut.by_producer.insert(producer, ends.clone());
                }
            }
        }
    }
    Ok(cut)
}

fn always_committing_error(id: &str) -> Error {
    let message = format!(
        "the producer with the transactional id {} was committing whenever the backup looked, so \
         a transaction could be incomplete in it; check that all nodes run, or let that producer \
         commit less often",
        sanitize(id)
    );
    Error::unavailable(ErrorCode::EngineBusy, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    struct Entry {
        producer: i64,
        transaction: i64,
        is_marker: bool,
    }

    struct Producer {
        status: TransactionStatus,
        bumps_epoch: bool,
        is_known: bool,
        was_listed: bool,
        /// The partitions of its transaction that have no marker yet.
        unmarked: BTreeSet<usize>,
    }

    /// A cluster whose producers continue between any two values that a request reads.
    struct Simulation {
        random: StdRng,
        logs: Vec<Vec<Entry>>,
        producers: Vec<Producer>,
        /// The number of the last transaction, which is also its time.
        clock: i64,
        decided: BTreeSet<i64>,
    }

    impl Simulation {
        fn new(seed: u64) -> Simulation {
            let mut random = StdRng::seed_from_u64(seed);
            let logs = (0..random.random_range(1..7)).map(|_| vec![]).collect();
            let producers = (0..random.random_range(1..5_i64))
                .map(|number| Producer {
                    status: TransactionStatus {
                        producer: number * 1_000_000,
                        epoch: 0,
                        start_time_ms: -1,
                        state: "Empty".into(),
                    },
                    bumps_epoch: random.random(),
                    is_known: false,
                    was_listed: false,
                    unmarked: BTreeSet::new(),
                })
                .collect();
            Simulation { random, logs, producers, clock: 0, decided: BTreeSet::new() }
        }

        fn step(&mut self) {
            let index = self.random.random_range(0..self.producers.len());
            let mut partition = self.random.random_range(0..self.logs.len());
            let actor = &mut self.producers[index];
            let is_marker = actor.status.state == "PrepareCommit";
            actor.is_known = true;
            if is_marker && actor.unmarked.is_empty() {
                actor.status.state = "CompleteCommit".into();
                // A real producer has 32,767 epochs, which last longer than a search.
                if actor.was_listed && actor.status.epoch == 3 && actor.status.producer % 2 == 0 {
                    actor.status.producer += 1;
                    actor.status.epoch = 0;
                }
                return;
            } else if is_marker {
                partition =
                    *actor.unmarked.range(partition..).chain(&actor.unmarked).next().unwrap();
                actor.unmarked.remove(&partition);
            } else if actor.status.state != "Ongoing" {
                self.clock += 1;
                actor.status.start_time_ms = self.clock;
                actor.status.state = "Ongoing".into();
                return;
            } else if self.random.random_bool(0.3) {
                actor.status.state = "PrepareCommit".into();
                actor.status.epoch += i16::from(actor.bumps_epoch);
                self.decided.insert(actor.status.start_time_ms);
                return;
            } else {
                actor.unmarked.insert(partition);
            }
            let producer = actor.status.producer;
            self.logs[partition].push(Entry {
                producer,
                transaction: actor.status.start_time_ms,
                is_marker,
            });
        }

        fn run(&mut self, max_steps: u32) {
            for _ in 0..self.random.random_range(0..=max_steps) {
                self.step();
            }
        }

        /// Returns the transactions of which a `read_committed` consumer gets a message, and those
        /// of which it misses one.
        fn read(&self, cut: &Cut) -> (BTreeSet<i64>, BTreeSet<i64>) {
            let mut got = BTreeSet::new();
            let mut missed = BTreeSet::new();
            for (partition, log) in self.logs.iter().enumerate() {
                let mut open = BTreeMap::<i64, Vec<i64>>::new();
                for (offset, entry) in (0..).zip(log) {
                    let messages = open.entry(entry.producer).or_default();
                    if !entry.is_marker {
                        messages.push(entry.transaction);
                    } else if cut.keeps_marker(entry.producer, partition, offset) {
                        assert!(offset < cut.ends[partition]);
                        got.extend(messages.drain(..));
                    } else {
                        assert!(offset >= cut.floor[partition]);
                        missed.extend(messages.drain(..));
                    }
                }
                missed.extend(open.into_values().flatten());
            }
            (got, missed)
        }
    }

    #[async_trait]
    impl TransactionObserver for Simulation {
        async fn list_producers(&mut self) -> Result<Vec<(String, i64)>> {
            self.run(8);
            for producer in &mut self.producers {
                producer.was_listed = producer.is_known;
            }
            let known = self.producers.iter().enumerate().filter(|(_, producer)| producer.is_known);
            Ok(known.map(|(id, producer)| (id.to_string(), producer.status.producer)).collect())
        }

        async fn describe_transactions(
            &mut self,
            ids: &[String],
        ) -> Result<BTreeMap<String, TransactionStatus>> {
            let mut statuses = BTreeMap::new();
            for id in ids {
                self.run(4);
                let number: usize = id.parse().unwrap();
                statuses.insert(id.clone(), self.producers[number].status.clone());
            }
            Ok(statuses)
        }

        async fn high_watermarks(&mut self, partitions: &[usize]) -> Result<Vec<i64>> {
            let mut ends = vec![];
            for partition in partitions {
                self.run(2);
                ends.push(self.logs[*partition].len() as i64);
            }
            Ok(ends)
        }
    }

    #[tokio::test]
    async fn no_transaction_is_divided_and_none_from_before_is_missing() {
        let mut divided_at_floor = 0;
        for seed in 0..1500 {
            let mut cluster = Simulation::new(seed);
            cluster.run(80);
            let earlier = cluster.decided.clone();
            let partitions = cluster.logs.len();
            let cut = find_cut(&mut cluster, partitions).await.unwrap();
            cluster.run(80);
            let (got, missed) = cluster.read(&cut);
            assert!(got.is_disjoint(&missed), "seed {seed}");
            assert!(earlier.is_disjoint(&missed), "seed {seed}");

            let (got, missed) = cluster.read(&Cut { by_producer: BTreeMap::new(), ..cut });
            divided_at_floor += usize::from(!got.is_disjoint(&missed));
        }
        assert!(divided_at_floor > 100, "one reading of the ends would pass this test");
    }
}
