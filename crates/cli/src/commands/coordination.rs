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

pub(crate) async fn run(session: &Session, verb: CoordinationVerb) -> Outcome<()> {
    match verb {
        CoordinationVerb::Show => session.get_and_show(routes::show_coordination()).await,
        CoordinationVerb::Set { lease } => {
            let request = routes::change_coordination(&ChangeCoordination { lease_seconds: lease });
            session.send_and_show(request, &format!("set the lease to {lease} s")).await
        }
        CoordinationVerb::Rebuild => {
            let request = routes::rebuild_coordination();
            session.show(&session.send_or_describe(request, "start etcd anew").await?)
        }
    }
}

/// Shows which nodes could take over, for `mainstay cluster show --explain-failover`.
pub fn explain_failover(session: &Session, cluster: &Cluster) -> Outcome<()> {
    let single_host = || {
        Failure::new(
            Exit::Conflict,
            "Mainstay has only one host, so nothing takes over if it is lost; see `mainstay host token`",
        )
    };
    session.show(cluster.host_failover.as_ref().ok_or_else(single_host)?)
}

impl Show for HostFailover {
    fn to_text(&self) -> String {
        let nodes = self
            .nodes
            .iter()
            .map(|node| vec![node.name.clone(), yes_no(node.can_take_over), node.reason.clone()]);
        let nodes =
            (!self.nodes.is_empty()).then(|| grid(&["node", "can take over", "why"], nodes));
        [Some(self.sentence.clone()), nodes, self.timeline.as_ref().map(format_timeline)]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("\n\n")
    }
}

fn format_timeline(timeline: &FailoverTimeline) -> String {
    let head =
        timeline.at.map_or("failover in progress".into(), |at| format!("last failover, {at}"));
    let to = timeline.to.as_ref().map(|to| format!(" to {to}")).unwrap_or_default();
    let lost = timeline.lost.as_ref().map(|lost| format!(". {lost}")).unwrap_or_default();
    let steps = timeline.steps.iter().map(|step| {
        vec![step.title.clone(), or_dash(step.seconds, |seconds| format!("{seconds:.1}"))]
    });
    format!("{head}: from {}{to}{lost}\n\n{}", timeline.from, grid(&["step", "seconds"], steps))
}

impl Show for Coordination {
    fn to_text(&self) -> String {
        let members = grid(
            &["etcd on host", "answers"],
            self.members
                .iter()
                .map(|member| vec![member.host.clone(), or_dash(member.answers, yes_no)]),
        );
        let head = format!("{}\nlease of a primary: {} s", self.sentence, self.lease_seconds);
        if self.members.is_empty() { head } else { format!("{head}\n\n{members}") }
    }
}
