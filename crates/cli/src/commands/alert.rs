//! `mainstay alert …`

use crate::{
    args::notifier::{self, AlertVerb, State},
    exit::{Exit, Outcome},
    output::{Row, Show, WithLinks, card, local, or_dash, word},
    session::Session,
};
use mainstay_api_types::{Alert, PatchThresholds, Threshold, routes};

pub(crate) async fn run(s: &Session, verb: AlertVerb) -> Outcome {
    match verb {
        AlertVerb::List { filter, state } => list(s, filter.name().as_deref(), state).await?,
        AlertVerb::Show(a) => show(s, s.get(routes::show_alert(&a.alert)).await?)?,
        AlertVerb::Acknowledge(a) => acknowledge(s, &a.alert).await?,
        AlertVerb::Thresholds(a) => thresholds(s, a).await?,
    }
    Ok(Exit::Done)
}

fn show(s: &Session, alert: Alert) -> Outcome<()> {
    s.show(&WithLinks { value: alert, server: s.client.server() })
}

async fn list(s: &Session, cluster: Option<&str>, state: State) -> Outcome<()> {
    let state = match state {
        State::Open => "open",
        State::Cleared => "cleared",
        State::All => "all",
    };
    let query: Vec<_> =
        std::iter::once(("state", state)).chain(cluster.map(|c| ("cluster", c))).collect();
    s.show(&s.list(routes::list_alerts().with_query(&query)).await?)
}

async fn acknowledge(s: &Session, id: &str) -> Outcome<()> {
    let ask = routes::acknowledge_alert(id);
    if let Some(alert) = s.at_once(ask, &format!("acknowledge alert {id}")).await? {
        show(s, alert)?;
    }
    Ok(())
}

async fn thresholds(s: &Session, a: notifier::Thresholds) -> Outcome<()> {
    let query = Vec::from_iter(a.cluster.as_deref().map(|name| ("cluster", name)));
    let set = a.set.into_iter().map(|(name, value)| (name, Some(value)));
    let changes = PatchThresholds {
        thresholds: set.chain(a.reset.concat().into_iter().map(|name| (name, None))).collect(),
    };
    let now = match changes.thresholds.is_empty() {
        true => Some(s.get(routes::show_thresholds().with_query(&query)).await?),
        false => {
            s.at_once(
                routes::patch_thresholds(&changes).with_query(&query),
                "change the alert thresholds",
            )
            .await?
        }
    };
    now.map_or(Ok(()), |now| s.show(&now.thresholds))
}

impl Row for Threshold {
    const NONE: &'static str = "no thresholds";
    const HEADER: &'static [&'static str] = &["name", "value", "set by", "meaning"];
    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.value.to_string(), self.from.clone(), self.meaning.clone()]
    }
}

impl Row for Alert {
    const NONE: &'static str = "no alerts";
    const HEADER: &'static [&'static str] =
        &["id", "kind", "object", "since", "state", "acknowledged by", "message"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            word(&self.kind),
            self.object_name.clone(),
            local(self.raised_at),
            self.state.clone(),
            self.acknowledged_by.clone().unwrap_or_else(|| "-".into()),
            self.sentence.clone(),
        ]
    }
}

impl Show for WithLinks<'_, Alert> {
    fn people(&self) -> String {
        let alert = &self.value;
        let mut fields = vec![
            ("id", alert.id.clone()),
            ("kind", word(&alert.kind)),
            ("object", format!("{} {}", alert.object_kind, alert.object_name)),
            ("message", alert.sentence.clone()),
            ("state", alert.state.clone()),
            ("raised", local(alert.raised_at)),
            ("acknowledged", or_dash(alert.acknowledged_at, local)),
            ("acknowledged by", alert.acknowledged_by.clone().unwrap_or_else(|| "-".into())),
            ("resolved", or_dash(alert.cleared_at, local)),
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
        assert!(!shown.people().contains("manual"));
        shown.value.manual_path = Some("/docs/run/alerts#node_down".into());
        assert!(shown.people().ends_with(" http://db1:8420/docs/run/alerts#node_down"));
        assert_eq!(json!(shown), json!(shown.value));
    }
}
