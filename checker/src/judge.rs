//! Compares the outcomes of the clients' writes with the cluster's final contents.

use crate::history::{NodeContents, RunHistory, Write, WriteOutcome, is_transfer};
use serde::Serialize;
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
};

/// With fewer acknowledged writes, a run proves nothing.
const FEWEST_WRITES: usize = 50;
/// In `async` mode, Mainstay reports that writes after the primary's last sign of life may be
/// missing. That is at most so old.
const ASYNC_WINDOW: u64 = 2_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Promise {
    /// No acknowledged write is lost.
    Sync,
    /// Only the last writes of a primary that was replaced are lost, from 2 s before the fault on.
    Async,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Violation {
    Lost,
    /// Present, but never sent.
    Phantom,
    FailedButApplied,
    Duplicate,
    Reordered,
    TwoPrimaries,
    /// A transaction is there in part.
    TornTransaction,
    ReplicaDiffers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunVerdict {
    Pass,
    Fail,
    /// Too few writes, or more than 5 % of unknown outcome.
    Inconclusive,
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub verdict: RunVerdict,
    /// How often each occurred, and its first case.
    pub violations: BTreeMap<Violation, (usize, String)>,
    pub acknowledged: usize,
    /// These two of the writes through endpoints.
    pub failed: usize,
    pub unknown: usize,
    /// Acknowledged and missing, whether the promise allows it or not.
    pub lost: usize,
    /// For each fault: the longest time until the next fault in which no endpoint acknowledged a
    /// write that was kept.
    pub seconds_without_writes: Vec<(String, f64)>,
}

type Found = Vec<(Violation, String)>;

fn id(write: &Write) -> (u64, u64) {
    (write.client, write.number)
}

fn acknowledged(history: &RunHistory) -> impl Iterator<Item = (&Write, &str)> {
    history.writes.iter().filter_map(|write| match &write.outcome {
        WriteOutcome::Acknowledged(node) => Some((write, node.as_str())),
        _ => None,
    })
}

/// `replicas` were read when they had caught up.
pub fn judge(
    history: &RunHistory,
    promise: Promise,
    primary: &NodeContents,
    replicas: &[NodeContents],
) -> Report {
    let present: HashSet<_> = primary.log.iter().copied().collect();
    let differs = replicas.iter().enumerate().filter(|(_, replica)| *replica != primary);
    let differs = differs.map(|(n, replica)| {
        format!("node {n} has {} writes, the primary {}", replica.log.len(), primary.log.len())
    });
    let mut found = [
        losses(history, promise, &present),
        surplus(history, primary),
        two_primaries(history),
        torn(primary),
    ]
    .concat();
    found.extend(differs.map(|case| (Violation::ReplicaDiffers, case)));
    let mut violations = BTreeMap::<_, (usize, String)>::new();
    found
        .into_iter()
        .for_each(|(violation, case)| violations.entry(violation).or_insert((0, case)).0 += 1);
    let count = |is: fn(&WriteOutcome) -> bool| {
        history.writes.iter().filter(|write| !write.is_direct && is(&write.outcome)).count()
    };
    let acked = acknowledged(history).count();
    let unknown = count(|outcome| matches!(outcome, WriteOutcome::Unknown(_)));
    Report {
        verdict: match violations.is_empty() {
            false => RunVerdict::Fail,
            true if acked < FEWEST_WRITES || unknown * 20 > acked + unknown => {
                RunVerdict::Inconclusive
            }
            true => RunVerdict::Pass,
        },
        violations,
        acknowledged: acked,
        failed: count(|outcome| matches!(outcome, WriteOutcome::Failed(_))),
        unknown,
        lost: acknowledged(history).filter(|(write, _)| !present.contains(&id(write))).count(),
        seconds_without_writes: gaps(history, &present),
    }
}

/// The time from each fault to the next one.
fn periods(history: &RunHistory) -> impl Iterator<Item = std::ops::Range<u64>> {
    let ends = history.faults.iter().skip(1).map(|fault| fault.at).chain([u64::MAX]);
    history.faults.iter().zip(ends).map(|(fault, end)| fault.at..end)
}

fn losses(history: &RunHistory, promise: Promise, present: &HashSet<(u64, u64)>) -> Found {
    let is_allowed = |(lost, node): &(&Write, &str)| {
        periods(history).any(|period| {
            let later = || {
                acknowledged(history).filter(|(write, _)| {
                    write.invoked > lost.completed && write.completed < period.end
                })
            };
            let is_last =
                || !later().any(|(write, by)| by == *node && present.contains(&id(write)));
            lost.completed + ASYNC_WINDOW >= period.start
                && later().any(|(_, by)| by != *node)
                && is_last()
        })
    };
    let lost = acknowledged(history).filter(|(write, _)| !present.contains(&id(write)));
    lost.filter(|lost| promise == Promise::Sync || !is_allowed(lost))
        .map(|(write, _)| (Violation::Lost, format!("{write:?}")))
        .collect()
}

fn surplus(history: &RunHistory, primary: &NodeContents) -> Found {
    let outcomes: HashMap<_, _> =
        history.writes.iter().map(|write| (id(write), &write.outcome)).collect();
    let mut seen = HashSet::new();
    let mut last = HashMap::new();
    let mut one = |&(client, number): &(u64, u64)| match outcomes.get(&(client, number)) {
        _ if !seen.insert((client, number)) => Some(Violation::Duplicate),
        None => Some(Violation::Phantom),
        Some(WriteOutcome::Failed(_)) => Some(Violation::FailedButApplied),
        // It may have been executed after the client gave up.
        Some(WriteOutcome::Unknown(_)) => None,
        Some(WriteOutcome::Acknowledged(_)) => {
            last.insert(client, number).filter(|last| *last > number).map(|_| Violation::Reordered)
        }
    };
    primary
        .log
        .iter()
        .filter_map(|entry| Some((one(entry)?, format!("write {} of client {}", entry.1, entry.0))))
        .collect()
}

/// A server must not acknowledge a write that was sent after its successor had acknowledged one. It
/// may return only after a further fault.
fn two_primaries(history: &RunHistory) -> Found {
    let mut found = vec![];
    let mut faults = history.faults.iter().peekable();
    // In the order of their first acknowledgement, with its time.
    let mut primaries: Vec<(&str, u64)> = vec![];
    for (write, node) in acknowledged(history) {
        while faults.next_if(|fault| fault.at < write.invoked).is_some() {
            primaries.drain(..primaries.len().saturating_sub(1));
        }
        match primaries.iter().position(|(known, _)| *known == node).map(|at| primaries.get(at + 1))
        {
            None => primaries.push((node, write.completed)),
            Some(Some((next, since))) if write.invoked > *since => {
                found.push((Violation::TwoPrimaries, format!("{write:?} after {next}")))
            }
            Some(_) => {}
        }
    }
    found
}

fn torn(primary: &NodeContents) -> Found {
    let mut expected = BTreeMap::<u64, i64>::new();
    for (client, _) in primary.log.iter().filter(|(_, number)| is_transfer(*number)) {
        *expected.entry(2 * client).or_default() -= 1;
        *expected.entry(2 * client + 1).or_default() += 1;
    }
    let balances = |id: &u64| {
        (*id, [&primary.accounts, &expected].map(|accounts| accounts.get(id).copied().unwrap_or(0)))
    };
    let wrong = expected
        .keys()
        .chain(primary.accounts.keys())
        .map(balances)
        .filter(|(_, [has, should])| has != should);
    let case = |(id, [has, should]): (u64, [i64; 2])| {
        (Violation::TornTransaction, format!("account {id} has {has}, not {should}"))
    };
    wrong.collect::<BTreeMap<_, _>>().into_iter().map(case).collect()
}

fn gaps(history: &RunHistory, present: &HashSet<(u64, u64)>) -> Vec<(String, f64)> {
    let longest = |period: std::ops::Range<u64>| {
        let times = acknowledged(history)
            .filter(|(write, _)| !write.is_direct && present.contains(&id(write)))
            .map(|(write, _)| write.completed);
        let mut last = period.start;
        let mut longest = 0;
        for time in times.chain([history.ended]).filter(|time| *time >= period.start) {
            if last < period.end {
                (longest, last) = (longest.max(time.saturating_sub(last)), time);
            }
        }
        longest as f64 / 1e6
    };
    history
        .faults
        .iter()
        .zip(periods(history))
        .map(|(fault, period)| (fault.what.clone(), longest(period)))
        .collect()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { verdict, acknowledged, lost, failed, unknown, .. } = self;
        write!(
            f,
            "{verdict:?}: {acknowledged} acknowledged, {lost} lost, {failed} failed, {unknown} unknown"
        )?;
        self.seconds_without_writes.iter().try_for_each(|(fault, seconds)| {
            write!(f, "; {fault}: {seconds:.1} s without writes")
        })?;
        self.violations.iter().try_for_each(|(violation, (count, case))| {
            write!(f, "\n  {violation:?} ({count}): {case}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Fault;

    const SECOND: u64 = 1_000_000;

    /// Ten writes a second: `a` has the first hundred, a fault follows, and after five seconds `b`
    /// goes on.
    fn good() -> (RunHistory, NodeContents) {
        let write = |number: u64| {
            let invoked = number * SECOND / 10 + if number < 100 { 0 } else { 5 * SECOND };
            let outcome = match number {
                0..100 => WriteOutcome::Acknowledged("a".into()),
                100 => WriteOutcome::Failed("refused".into()),
                101 => WriteOutcome::Unknown("reset".into()),
                _ => WriteOutcome::Acknowledged("b".into()),
            };
            Write {
                client: 0,
                number,
                is_direct: false,
                invoked,
                completed: invoked + 1000,
                outcome,
            }
        };
        let faults = vec![Fault { what: "power cut".into(), at: 10 * SECOND }];
        let log = (0..200).filter(|number| *number != 100).map(|number| (0, number)).collect();
        (
            RunHistory {
                run: 1,
                writes: (0..200).map(write).collect(),
                faults,
                ended: 25 * SECOND,
            },
            NodeContents { log, accounts: [(0, -50), (1, 50)].into() },
        )
    }

    fn without(contents: &mut NodeContents, numbers: std::ops::Range<u64>) {
        let transfers = numbers.clone().filter(|number| is_transfer(*number)).count() as i64;
        contents.log.retain(|(_, number)| !numbers.contains(number));
        contents.accounts = [(0, transfers - 50), (1, 50 - transfers)].into();
    }

    #[test]
    fn each_mutation_of_a_good_run_is_named() {
        use {Promise::*, Violation::*};
        type Mutation = fn(&mut RunHistory, &mut NodeContents);
        let rows: &[(Promise, Mutation, &[Violation])] = &[
            (Sync, |_, _| {}, &[]),
            (Sync, |_, c| without(c, 101..102), &[]),
            (Sync, |_, c| without(c, 99..100), &[Lost]),
            (Async, |_, c| without(c, 85..100), &[]),
            (Async, |_, c| without(c, 70..100), &[Lost]),
            (Async, |_, c| without(c, 90..95), &[Lost]),
            (Async, |_, c| without(c, 190..200), &[Lost]),
            (Sync, |_, c| c.log.push((0, 4)), &[Duplicate]),
            (Sync, |_, c| c.log.push((7, 4)), &[Phantom]),
            (Sync, |_, c| c.log.push((0, 100)), &[FailedButApplied]),
            (Sync, |_, c| c.log.swap(4, 5), &[Reordered]),
            (
                Sync,
                |h, _| h.writes[150].outcome = WriteOutcome::Acknowledged("a".into()),
                &[TwoPrimaries],
            ),
            (Sync, |_, c| _ = c.accounts.insert(1, 49), &[TornTransaction]),
        ];
        for (row, (promise, mutate, expected)) in rows.iter().enumerate() {
            let (mut history, mut contents) = good();
            mutate(&mut history, &mut contents);
            let report = judge(&history, *promise, &contents, std::slice::from_ref(&contents));
            assert_eq!(Vec::from_iter(report.violations.into_keys()), *expected, "row {row}");
            assert_eq!(
                report.verdict,
                if expected.is_empty() { RunVerdict::Pass } else { RunVerdict::Fail }
            );
        }
    }

    #[test]
    fn replicas_gaps_and_weak_runs_are_reported() {
        let (mut history, contents) = good();
        let short = NodeContents { log: contents.log[..150].into(), ..contents.clone() };
        let report = judge(&history, Promise::Sync, &contents, &[short]);
        assert!(report.violations.contains_key(&Violation::ReplicaDiffers));
        assert_eq!(report.seconds_without_writes, [("power cut".into(), 5.201)]);
        history.writes[..20]
            .iter_mut()
            .for_each(|write| write.outcome = WriteOutcome::Unknown("no answer".into()));
        assert_eq!(
            judge(&history, Promise::Sync, &contents, &[]).verdict,
            RunVerdict::Inconclusive
        );
        assert_eq!(
            judge(&RunHistory::default(), Promise::Sync, &NodeContents::default(), &[]).verdict,
            RunVerdict::Inconclusive
        );
    }
}
