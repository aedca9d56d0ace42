//! `mainstay alert …`

use crate::{
    args::notifier::{self, AlertVerb, State},
    exit::{Exit, Outcome},
    output::{Row, Show, card, local, or_dash, word},
    session::Session,
};
use mainstay_api_types::{Alert, PatchThresholds, Threshold, routes};

pub(crate) async fn run(s: &Session, verb: AlertVerb) -> Outcome {
    match verb {
        AlertVerb::List { of, state } => list(s, of.name().as_deref(), state).await?,
        AlertVerb::Show(a) => s.show(&s.get(routes::show_alert(&a.alert)).await?)?,
        AlertVerb::Acknowledge(a) => acknowledge(s, &a.alert).await?,
        AlertVerb::Thresholds(a) => thresholds(s, a).await?,
    }
    Ok(Exit::Done)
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
        s.show(&alert)?;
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

impl Show for Alert {
    fn people(&self) -> String {
        card(&[
            ("id", self.id.clone()),
            ("kind", word(&self.kind)),
            ("object", format!("{} {}", self.object_kind, self.object_name)),
            ("message", self.sentence.clone()),
            ("state", self.state.clone()),
            ("raised", local(self.raised_at)),
            ("acknowledged", or_dash(self.acknowledged_at, local)),
            ("acknowledged by", self.acknowledged_by.clone().unwrap_or_else(|| "-".into())),
            ("resolved", or_dash(self.cleared_at, local)),
        ])
    }
}
