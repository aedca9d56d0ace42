//! `mainstay coordination …`

use crate::{
    args::host::CoordinationVerb,
    exit::{Exit, Failure, Outcome},
    output::{Show, grid, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    ChangeCoordination, Cluster, Coordination, FailoverTimeline, HostFailover, routes,
};

pub(crate) async fn run(s: &Session, verb: CoordinationVerb) -> Outcome {
    let shown: Option<Coordination> = match verb {
        CoordinationVerb::Show => Some(s.get(routes::show_coordination()).await?),
        CoordinationVerb::Set { lease } => {
            s.at_once(
                routes::change_coordination(&ChangeCoordination { lease_seconds: lease }),
                &format!("set the lease to {lease} s"),
            )
            .await?
        }
        CoordinationVerb::Rebuild => {
            s.unchecked(routes::rebuild_coordination(), "start etcd anew").await?
        }
    };
    shown.map_or(Ok(()), |shown| s.show(&shown)).map(|()| Exit::Done)
}

pub fn explain(s: &Session, cluster: &Cluster) -> Outcome {
    let alone = || {
        Failure::new(
            Exit::Conflict,
            "Mainstay has only one host, so nothing takes over if it is lost; see `mainstay host token`",
        )
    };
    s.show(cluster.host_failover.as_ref().ok_or_else(alone)?).map(|()| Exit::Done)
}

impl Show for HostFailover {
    fn people(&self) -> String {
        let nodes = self
            .nodes
            .iter()
            .map(|node| vec![node.name.clone(), yes_no(node.can_take_over), node.reason.clone()]);
        let nodes =
            (!self.nodes.is_empty()).then(|| grid(&["node", "can take over", "why"], nodes));
        [Some(self.sentence.clone()), nodes, self.timeline.as_ref().map(timeline)]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("\n\n")
    }
}

fn timeline(t: &FailoverTimeline) -> String {
    let head = t.at.map_or("failover in progress".into(), |at| format!("last failover, {at}"));
    let to = t.to.as_ref().map(|to| format!(" to {to}")).unwrap_or_default();
    let lost = t.lost.as_ref().map(|lost| format!(". {lost}")).unwrap_or_default();
    let steps = t.steps.iter().map(|step| {
        vec![step.title.clone(), or_dash(step.seconds, |seconds| format!("{seconds:.1}"))]
    });
    format!("{head}: from {}{to}{lost}\n\n{}", t.from, grid(&["step", "seconds"], steps))
}

impl Show for Coordination {
    fn people(&self) -> String {
        let members = grid(
            &["etcd on host", "answers"],
            self.members.iter().map(|m| vec![m.host.clone(), or_dash(m.answers, yes_no)]),
        );
        let head = format!("{}\nlease of a primary: {} s", self.sentence, self.lease_seconds);
        if self.members.is_empty() { head } else { format!("{head}\n\n{members}") }
    }
}
