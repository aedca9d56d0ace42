//! Decides what happens after a primary crashed. It is started again, several times if necessary.
//! If that does not help, a replica takes its place, unless it would fail in the same way. Without
//! enough information, nothing happens.
//!
//! A primary is *held back* (not started) if a replica has more data. It is then not waited for,
//! and only such a replica takes over.
//!
//! Refused settings cause no failover: the node starts with its previous settings instead.

use crate::nodes::candidate::{
    LastKnownPosition, apply_error_message, best, forced_promotion_loss,
};
use mainstay_model::{
    NodeId, Time,
    node::{Node, NodeObservation},
    remedy,
};

/// After this many failed starts, or this long without an answer, a replica takes over.
const MAX_FAILED_STARTS: u32 = 3;
const SILENT_SECONDS: f64 = 10.0;
/// If the new primary fails too, another failover would not help.
const MIN_INTERVAL_SECONDS: f64 = 600.0;
/// A new primary needs at least this much free disk space.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// How long a primary has been down, from its crashes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outage {
    /// The number of crashes until it last answered.
    earlier_crashes: u32,
    failed_starts: u32,
    /// When the primary was first seen crashed or held back. `None` while it works.
    since: Option<Time>,
    /// The replicas that have more data than the primary. It is not started while there are any.
    replicas_ahead: Vec<NodeId>,
}

impl Outage {
    /// Starts with the first probe of a primary.
    pub fn new(observation: &NodeObservation) -> Outage {
        Outage { earlier_crashes: observation.crashes.unwrap_or_default(), ..Outage::default() }
    }

    /// Adds the result of another probe.
    pub fn record_probe(&mut self, observation: &NodeObservation, now: Time) {
        let Some(crashes) = observation.crashes else { return };
        if observation.is_serving() || crashes < self.earlier_crashes {
            *self = Outage::new(observation);
        } else if crashes > self.earlier_crashes {
            // The first crash began the outage. Each further one is a failed start.
            self.failed_starts = crashes - self.earlier_crashes - 1;
            self.since.get_or_insert(now);
        }
        if observation.is_held_back() {
            self.since.get_or_insert(now);
        } else if !self.replicas_ahead.is_empty() {
            // It is being started after all.
            *self = Outage::new(observation);
        }
        self.replicas_ahead.clone_from(&observation.replicas_ahead);
    }

    /// Whether some replicas have more data than the primary, and this one is not among them.
    fn are_only_others_ahead(&self, replica: &Node) -> bool {
        !self.replicas_ahead.is_empty() && !self.replicas_ahead.contains(&replica.id)
    }

    /// What happened to the primary. It follows the primary's name in a sentence.
    pub fn cause(&self) -> &'static str {
        if self.replicas_ahead.is_empty() {
            "crashed and does not start again"
        } else {
            "has less data than a replica and is held back"
        }
    }

    /// Whether the primary has failed to start too often, or has been down for too long.
    fn is_permanent(&self, now: Time) -> bool {
        self.since.is_some_and(|since| {
            self.failed_starts >= MAX_FAILED_STARTS || now.seconds_since(since) >= SILENT_SECONDS
        })
    }
}

pub struct Candidate<'a> {
    pub node: &'a Node,
    pub seen: NodeObservation,
    /// The free space on the disk with the node's data.
    pub free_bytes: Option<u64>,
}

pub struct FailoverFacts<'a> {
    pub cluster: &'a str,
    /// Whether automatic failover is enabled.
    pub is_on: bool,
    /// The time of the last failover.
    pub last: Option<Time>,
    pub primary: &'a Node,
    pub outage: Outage,
    /// The last known position of the primary.
    pub position: Option<LastKnownPosition>,
    pub candidates: Vec<Candidate<'a>>,
    /// Whether replicas are no candidates because they may lack acknowledged writes.
    pub has_unproven_replicas: bool,
    /// The most data that an automatic failover may lose.
    pub max_loss_bytes: u64,
    pub now: Time,
}

#[derive(Debug, PartialEq)]
pub enum FailoverDecision<'a> {
    /// The primary works, is being started again, or its state is unknown.
    Wait,
    Promote(&'a Node),
    /// The primary does not come back, and a user has to decide.
    NeedsUser(String),
}

/// Chooses between waiting, promoting the best replica that is ready, and asking a user.
pub fn decide<'a>(facts: &FailoverFacts<'a>) -> FailoverDecision<'a> {
    let is_permanent = facts.outage.is_permanent(facts.now);
    if !is_permanent && facts.outage.replicas_ahead.is_empty() {
        return FailoverDecision::Wait;
    }
    let eligible = facts
        .candidates
        .iter()
        .map(|c| require_takeover_ready(facts, c).map(|()| (c.node, &c.seen)));
    let (eligible, refusals): (Vec<_>, Vec<_>) = eligible.partition(Result::is_ok);
    let chosen = best(&eligible.into_iter().flatten().collect::<Vec<_>>()).map(|(node, _)| node);
    let failed_over_recently =
        facts.last.is_some_and(|last| facts.now.seconds_since(last) < MIN_INTERVAL_SECONDS);
    let why = match chosen {
        _ if !facts.is_on => "automatic failover is turned off".into(),
        _ if failed_over_recently => {
            "the last automatic failover was less than 10 minutes ago".into()
        }
        Some(node) => return FailoverDecision::Promote(node),
        // The replica may be starting too.
        None if !is_permanent => return FailoverDecision::Wait,
        None if refusals.is_empty() && facts.has_unproven_replicas => {
            "no replica is known to have every acknowledged write".into()
        }
        None if refusals.is_empty() => "no replica is connected to it".into(),
        None => refusals.into_iter().filter_map(Result::err).collect::<Vec<_>>().join("; "),
    };
    FailoverDecision::NeedsUser(describe_refused_failover(facts, &why))
}

/// The error says why the replica cannot take over automatically.
fn require_takeover_ready(facts: &FailoverFacts, candidate: &Candidate) -> Result<(), String> {
    let name = &candidate.node.name;
    if let Some(error) = &candidate.seen.apply_error {
        return Err(format!("{name} cannot take over, as {}", apply_error_message(error)));
    }
    if facts.outage.are_only_others_ahead(candidate.node) {
        return Err(format!("another replica has more than {name}"));
    }
    let loss =
        forced_promotion_loss(candidate.node, &candidate.seen, facts.position.as_ref(), facts.now)
            .map_err(|e| e.message)?;
    match (loss.bytes, candidate.free_bytes) {
        // An unknown loss is acceptable only for a replica that is ahead of the primary.
        (None, _) if facts.outage.replicas_ahead.is_empty() => {
            Err(format!("it is unknown how much data {name} is missing"))
        }
        (Some(bytes), _) if bytes > facts.max_loss_bytes => {
            Err(format!("{name} is missing more than {} bytes", facts.max_loss_bytes))
        }
        (_, None) => Err(format!("the free disk space of {name} is unknown")),
        (_, Some(free)) if free < MIN_FREE_BYTES => Err(format!("the disk of {name} is full")),
        _ => Ok(()),
    }
}

fn describe_refused_failover(facts: &FailoverFacts, why: &str) -> String {
    let cluster = facts.cluster;
    let primary = &facts.primary.name;
    let cause = facts.outage.cause();
    format!(
        "{primary}, the primary of {cluster}, {cause}. No automatic failover: {why}. {}",
        remedy::repair_hint(cluster)
    )
}

/// The sentence after a failover.
pub fn describe_failover(
    cluster: &str,
    (old, cause): (&str, &str),
    new: &str,
    lost: &str,
) -> String {
    format!(
        "{old} {cause}; {new} is now the primary of {cluster}. {lost}. {old} is fenced, and its files are left as they are; {}",
        remedy::repair_hint(cluster)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::node::{EngineState, NodeRole, WalPosition};

    const MAX: u64 = 1000;

    fn at(seconds: i64) -> Time {
        Time(0).plus_seconds(seconds)
    }

    fn node(number: i64) -> Node {
        let value = serde_json::json!({
            "id": mainstay_model::NodeId::new(), "cluster": mainstay_model::ClusterId::new(), "name": format!("shop-{number}"),
            "number": number, "address": { "host": "127.0.0.1", "port": 1 }, "phase": null, "created_at": Time(0),
        });
        serde_json::from_value(value).unwrap()
    }

    fn observation(state: EngineState, crashes: Option<u32>, second: i64) -> NodeObservation {
        NodeObservation { state, crashes, ..NodeObservation::unknown(at(second), "") }
    }

    fn position(history: &str, bytes: u64) -> WalPosition {
        WalPosition::from_bytes(history, bytes.to_string(), bytes)
    }

    fn replica(history: &str, bytes: u64) -> NodeObservation {
        let position = Some(position(history, bytes));
        NodeObservation {
            role: Some(NodeRole::Replica),
            position,
            ..observation(EngineState::Ready, Some(0), 0)
        }
    }

    fn outage(looks: &[NodeObservation]) -> Outage {
        let mut outage = Outage::new(&looks[0]);
        looks.iter().for_each(|look| outage.record_probe(look, look.at));
        outage
    }

    #[test]
    fn a_primary_is_given_up_after_three_failed_starts_or_ten_silent_seconds() {
        use EngineState::*;
        let cases = [
            ("it serves", vec![observation(Ready, Some(7), 0)], 100, false),
            (
                "it was stopped, or is started for the first time",
                vec![observation(Ready, Some(7), 0), observation(Stopped, Some(7), 1)],
                100,
                false,
            ),
            (
                "it recovers after a power cut",
                vec![observation(Crashed, Some(7), 0), observation(Starting, Some(7), 1)],
                100,
                false,
            ),
            (
                "it hangs",
                vec![observation(Ready, Some(0), 0), observation(Unknown, Some(0), 1)],
                100,
                false,
            ),
            (
                "unknown",
                vec![observation(Ready, Some(0), 0), observation(Unknown, None, 1)],
                100,
                false,
            ),
            (
                "it crashed and starts",
                vec![observation(Ready, Some(7), 0), observation(Starting, Some(8), 1)],
                10,
                false,
            ),
            (
                "it crashed and has not answered since",
                vec![observation(Ready, Some(7), 0), observation(Starting, Some(8), 1)],
                11,
                true,
            ),
            (
                "new settings were refused once, and old ones are tried",
                vec![observation(Ready, Some(7), 0), observation(Starting, Some(9), 1)],
                2,
                false,
            ),
            (
                "the third start runs",
                vec![observation(Ready, Some(7), 0), observation(Starting, Some(10), 1)],
                2,
                false,
            ),
            (
                "the third start failed",
                vec![observation(Ready, Some(7), 0), observation(Starting, Some(11), 1)],
                2,
                true,
            ),
            (
                "it was given up",
                vec![observation(Ready, Some(7), 0), observation(Crashed, Some(13), 1)],
                2,
                true,
            ),
            (
                "it came back",
                vec![
                    observation(Ready, Some(7), 0),
                    observation(Starting, Some(11), 1),
                    observation(Ready, Some(11), 2),
                ],
                100,
                false,
            ),
            (
                "its record began anew",
                vec![observation(Ready, Some(7), 0), observation(Starting, Some(0), 1)],
                100,
                false,
            ),
        ];
        for (what, looks, now, is_permanent) in cases {
            assert_eq!(outage(&looks).is_permanent(at(now)), is_permanent, "{what}");
        }
    }

    #[test]
    fn only_the_replica_that_a_primary_is_held_back_for_takes_over() {
        let primary = node(1);
        let nodes = [node(2), node(3)];
        let held = NodeObservation {
            replicas_ahead: vec![nodes[1].id.clone()],
            ..observation(EngineState::Crashed, Some(0), 0)
        };
        let decision =
            |best: NodeObservation, is_on, second| {
                let candidates =
                    nodes.iter().zip([replica("h", 700), best]).map(|(node, observation)| {
                        Candidate { node, seen: observation, free_bytes: Some(1 << 40) }
                    });
                let outage = outage(std::slice::from_ref(&held));
                let candidates = candidates.collect();
                decide(&FailoverFacts {
                    cluster: "shop",
                    is_on,
                    last: None,
                    primary: &primary,
                    outage,
                    position: None,
                    candidates,
                    has_unproven_replicas: false,
                    max_loss_bytes: MAX,
                    now: at(second),
                })
            };
        let starting = || observation(EngineState::Starting, Some(0), 0);
        assert_eq!(decision(replica("h", 800), true, 0), FailoverDecision::Promote(&nodes[1]));
        assert_eq!(decision(starting(), true, 5), FailoverDecision::Wait);
        assert!(
            matches!(decision(starting(), true, 11), FailoverDecision::NeedsUser(text) if text.contains("held back") && !text.contains("promote shop"))
        );
        assert!(
            matches!(decision(replica("h", 800), false, 0), FailoverDecision::NeedsUser(text) if text.contains("turned off"))
        );
    }

    #[test]
    fn a_replica_takes_over_where_it_is_able_and_does_not_share_the_cause() {
        let gone = outage(&[
            observation(EngineState::Ready, Some(0), 0),
            observation(EngineState::Crashed, Some(6), 1),
        ]);
        let primary = node(1);
        let nodes = [node(2), node(3)];
        let room = Some(1 << 40);
        let on = (true, None);
        let off = (false, None);
        let lately = (true, Some(at(-500)));
        let once = (true, Some(at(-700)));
        let known = Some((position("h", 900), at(0)));
        let stopped = observation(EngineState::Stopped, Some(0), 0);
        let one =
            |observation: NodeObservation, free_bytes| vec![(&nodes[0], observation, free_bytes)];
        let both = vec![(&nodes[0], replica("h", 700), room), (&nodes[1], replica("h", 800), room)];
        let cases = [
            (on, &known, one(replica("h", 900), room), Ok("shop-2")),
            (once, &known, one(replica("h", 900), room), Ok("shop-2")),
            (on, &known, both.clone(), Ok("shop-3")),
            (on, &Some((position("h", 600), at(0))), both, Ok("shop-3")),
            (
                on,
                &known,
                one(
                    NodeObservation {
                        apply_error: Some("Duplicate entry".into()),
                        ..replica("h", 900)
                    },
                    room,
                ),
                Err("Duplicate entry"),
            ),
            (off, &known, one(replica("h", 900), room), Err("turned off")),
            (lately, &known, one(replica("h", 900), room), Err("less than 10 minutes ago")),
            (on, &known, one(replica("h", 900), Some(1 << 20)), Err("the disk of shop-2 is full")),
            (on, &known, one(replica("h", 900), None), Err("unknown")),
            (
                on,
                &known,
                one(replica("other", 900), room),
                Err("it is unknown how much data shop-2 is missing"),
            ),
            (
                on,
                &None,
                one(replica("h", 900), room),
                Err("it is unknown how much data shop-2 is missing"),
            ),
            (
                on,
                &Some((position("h", 9000), at(0))),
                one(replica("h", 900), room),
                Err("is missing more than 1000 bytes"),
            ),
            (on, &known, one(stopped, room), Err("it is stopped")),
            (on, &known, vec![], Err("no replica is connected")),
        ];
        for ((is_on, last), position, candidates, expected) in cases {
            let candidates = candidates
                .into_iter()
                .map(|(node, observation, free_bytes)| Candidate {
                    node,
                    seen: observation,
                    free_bytes,
                })
                .collect();
            let facts = FailoverFacts {
                cluster: "shop",
                is_on,
                last,
                primary: &primary,
                outage: gone.clone(),
                position: position.clone(),
                candidates,
                has_unproven_replicas: false,
                max_loss_bytes: MAX,
                now: at(2),
            };
            match (decide(&facts), expected) {
                (FailoverDecision::Promote(node), Ok(name)) => assert_eq!(node.name, name),
                (FailoverDecision::NeedsUser(said), Err(why)) => {
                    assert!(said.contains(why), "{said}")
                }
                (other, _) => panic!("{other:?} instead of {expected:?}"),
            }
        }
    }

    #[test]
    fn who_is_told_to_decide_is_told_what_to_type() {
        let primary = node(1);
        let other = node(2);
        let candidates =
            vec![Candidate { node: &other, seen: replica("h", 1), free_bytes: Some(0) }];
        let facts = FailoverFacts {
            cluster: "shop",
            is_on: true,
            last: None,
            primary: &primary,
            outage: outage(&[
                observation(EngineState::Ready, Some(0), 0),
                observation(EngineState::Crashed, Some(6), 1),
            ]),
            position: Some((position("h", 1), at(0))),
            candidates,
            has_unproven_replicas: false,
            max_loss_bytes: MAX,
            now: at(2),
        };
        let FailoverDecision::NeedsUser(said) = decide(&facts) else { panic!("it was decided") };
        assert_eq!(
            said,
            "shop-1, the primary of shop, crashed and does not start again. No automatic failover: the disk of shop-2 is full. \
             `mainstay cluster repair shop` shows what to do"
        );
    }
}
