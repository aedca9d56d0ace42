//! `mainstay alert …`

use crate::{
    args::notifier::{self, AlertVerb, State},
    exit::Outcome,
    output::{Row, Show, WithLinks, card, local_time, or_dash, text_or_dash, variant_name},
    session::Session,
};
use mainstay_api_types::{Alert, PatchThresholds, Threshold, routes};

pub(crate) async fn run(session: &Session, verb: AlertVerb) -> Outcome<()> {
    match verb {
        AlertVerb::List { filter, state } => list(session, filter.cluster, state).await,
        AlertVerb::Show(args) => show(session, session.get(routes::show_alert(&args.alert)).await?),
        AlertVerb::Acknowledge(args) => acknowledge(session, &args.alert).await,
        AlertVerb::Thresholds(args) => thresholds(session, args).await,
    }
}

fn show(session: &Session, alert: Alert) -> Outcome<()> {
    session.show(&WithLinks { value: alert, server: session.link_base() })
}

async fn list(session: &Session, cluster: Option<String>, state: State) -> Outcome<()> {
    let state = match state {
        State::Open => "open",
        State::Cleared => "cleared",
        State::All => "all",
    };
    let request = routes::list_alerts().with_query(&[("state", state)]);
    session.list_and_show(request.with_optional_query(&[("cluster", cluster)])).await
}

async fn acknowledge(session: &Session, id: &str) -> Outcome<()> {
    let request = routes::acknowledge_alert(id);
    show(session, session.send_or_plan(request, &format!("acknowledge alert {id}")).await?)
}

/// Applies `--set` and `--reset`, if given, and shows the thresholds. In the request, `None` resets
/// a threshold.
async fn thresholds(session: &Session, args: notifier::Thresholds) -> Outcome<()> {
    let query = [("cluster", args.cluster)];
    let set = args.set.into_iter().map(|(name, value)| (name, Some(value)));
    let changes = PatchThresholds {
        thresholds: set.chain(args.reset.concat().into_iter().map(|name| (name, None))).collect(),
    };
    let current = if changes.thresholds.is_empty() {
        session.get(routes::show_thresholds().with_optional_query(&query)).await?
    } else {
        let request = routes::patch_thresholds(&changes).with_optional_query(&query);
        session.send_or_plan(request, "change the alert thresholds").await?
    };
    session.show(&current.thresholds)
}

impl Row for Threshold {
    const EMPTY_MESSAGE: &'static str = "no thresholds";
    const HEADER: &'static [&'static str] = &["name", "value", "set by", "meaning"];
    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.value.to_string(), self.from.clone(), self.meaning.clone()]
    }
}

impl Row for Alert {
    const EMPTY_MESSAGE: &'static str = "no alerts";
    const HEADER: &'static [&'static str] =
        &["id", "kind", "object", "since", "state", "acknowledged by", "severity", "message"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            variant_name(&self.kind),
            self.object_name.clone(),
            local_time(self.raised_at),
            self.state.clone(),
            text_or_dash(&self.acknowledged_by),
            text_or_dash(&self.severity),
            self.sentence.clone(),
        ]
    }
}

impl Show for WithLinks<'_, Alert> {
    fn to_text(&self) -> String {
        let alert = &self.value;
        let mut fields = vec![
            ("id", alert.id.clone()),
            ("kind", variant_name(&alert.kind)),
            ("severity", text_or_dash(&alert.severity)),
            ("object", format!("{} {}", alert.object_kind, alert.object_name)),
            ("message", alert.sentence.clone()),
            ("state", alert.state.clone()),
            ("raised", local_time(alert.raised_at)),
            ("acknowledged", or_dash(alert.acknowledged_at, local_time)),
            ("acknowledged by", text_or_dash(&alert.acknowledged_by)),
            ("resolved", or_dash(alert.cleared_at, local_time)),
        ];
        let link = alert.manual_path.as_ref().map(|path| format!("{}{path}", self.server));
        fields.extend(link.map(|link| ("manual", link)));
        card(&fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn people_get_a_link_to_the_manual_if_the_server_has_one() {
        let alert: Alert = serde_json::from_value(json!({
            "id": "al_1", "kind": "node_down", "state": "open", "object_kind": "node",
            "object": "nd_1", "object_name": "shop-1", "sentence": "shop-1 is down",
            "raised_at": "2026-01-02T03:04:05Z",
        }))
        .unwrap();
        let mut shown = WithLinks { value: alert, server: "http://db1:8420" };
        assert!(!shown.to_text().contains("manual"));
        shown.value.manual_path = Some("/docs/run/alerts#node_down".into());
        assert!(shown.to_text().ends_with(" http://db1:8420/docs/run/alerts#node_down"));
        assert_eq!(json!(shown), json!(shown.value));
    }
}
