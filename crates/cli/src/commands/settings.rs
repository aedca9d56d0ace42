//! `mainstay cluster settings`: configured values, effective values, and changes that wait for a
//! restart.

use super::engine;
use crate::{
    args::cluster::Settings as Wanted,
    exit::{Exit, Failure, Outcome},
    output::{Show, grid, note},
    session::Session,
};
use mainstay_api_types::{PatchSettings, Settings, routes};
use mainstay_model::engine::{Parameter, RecommendedSetting};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

pub(crate) async fn run(s: &Session, a: Wanted) -> Outcome {
    let mut changes: BTreeMap<_, _> = a.set.into_iter().map(|(k, v)| (k, Some(v))).collect();
    for name in a.reset.concat() {
        if changes.insert(name.clone(), None).is_some() {
            return Err(Failure::usage(format!("parameter {name} is in both --set and --reset")));
        }
    }
    let applies = a.recommended && (s.common.yes || s.is_dry_run());
    if a.recommended && !applies {
        return recommended(s, &a.name, changes.is_empty()).await;
    }
    if changes.is_empty() && !applies {
        s.show(&s.get(routes::show_settings(&a.name)).await?)?;
        return Ok(Exit::Done);
    }
    let before = s.get(routes::show_settings(&a.name)).await?;
    let ask = routes::patch_settings(
        &a.name,
        &PatchSettings { settings: changes.clone(), recommended: applies },
    );
    s.agree_if_planned(&ask, "primaries_without_room", &a.name).await?;
    if s.perform(ask).await?.is_none() {
        return Ok(Exit::Done);
    }
    let now = s.get(routes::show_settings(&a.name)).await?;
    let asked = |p: &Parameter| {
        changes.contains_key(&p.name) || before.settings.get(&p.name) != now.settings.get(&p.name)
    };
    let names = now.parameters.iter().filter(|p| asked(p)).map(|p| p.name.clone()).collect();
    s.show(&ChangedSettings { now, names })?;
    Ok(Exit::Done)
}

/// What suits the machine, and how to have it.
async fn recommended(s: &Session, name: &str, alone: bool) -> Outcome {
    if !alone {
        return Err(Failure::usage("--recommended needs --yes if there are other changes"));
    }
    let now = s.get(routes::show_settings(name)).await?;
    let any = !now.recommended.is_empty();
    s.show(&RecommendedView(now))?;
    if any {
        note(format!(
            "to apply the recommended settings: mainstay cluster settings {name} --recommended --yes"
        ));
    }
    Ok(Exit::Done)
}

/// What was asked to change. Scripts get all there is, as they do without a change.
struct ChangedSettings {
    now: Settings,
    names: Vec<String>,
}

impl Serialize for ChangedSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.now.serialize(serializer)
    }
}

impl Show for ChangedSettings {
    fn people(&self) -> String {
        let row = |name: &String| match self.now.waiting.iter().find(|w| &w.name == name) {
            Some(w) => vec![
                name.clone(),
                w.value.clone(),
                format!("after a restart; until then {}", w.in_force),
            ],
            None => vec![name.clone(), in_force(&self.now, name), "immediately".into()],
        };
        with_notes(grid(&["parameter", "value", "applies"], self.names.iter().map(row)), &self.now)
    }
}

struct RecommendedView(Settings);

impl Serialize for RecommendedView {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.recommended.serialize(serializer)
    }
}

impl Show for RecommendedView {
    fn people(&self) -> String {
        if self.0.recommended.is_empty() {
            return "no recommendations: the settings are suitable for this machine".into();
        }
        let row = |r: &RecommendedSetting| {
            vec![r.name.clone(), in_force(&self.0, &r.name), r.value.clone(), r.reason.clone()]
        };
        grid(&["parameter", "current", "recommended", "reason"], self.0.recommended.iter().map(row))
    }
}

impl Show for Settings {
    fn people(&self) -> String {
        let value = |p: &Parameter| {
            if let Some(w) = self.waiting.iter().find(|w| w.name == p.name) {
                return Some(format!("{} ({} after a restart)", w.in_force, w.value));
            }
            let how = if self.reasons.contains_key(&p.name) { "recommended" } else { "set" };
            let chosen = self.settings.get(&p.name).map(|v| format!("{v} ({how})"));
            chosen.or_else(|| self.in_force.get(&p.name).cloned())
        };
        with_notes(engine::parameters(&self.parameters, value), self)
    }
}

/// As it is, or as it would be where nobody answers.
fn in_force(s: &Settings, name: &str) -> String {
    let default = || s.parameters.iter().find(|p| p.name == name).map(|p| p.default.clone());
    s.in_force
        .get(name)
        .or_else(|| s.settings.get(name))
        .cloned()
        .or_else(default)
        .unwrap_or_default()
}

fn with_notes(table: String, s: &Settings) -> String {
    let gap = if s.warnings.is_empty() { "" } else { "\n" };
    let notes: String = s.warnings.iter().map(|w| format!("\nnote: {w}")).collect();
    format!("{table}{gap}{notes}")
}
