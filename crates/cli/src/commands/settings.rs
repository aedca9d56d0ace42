//! `mainstay cluster settings`: configured values, effective values, and changes that wait for a
//! restart.

use super::engine;
use crate::{
    args::cluster::Settings as SettingsArgs,
    exit::{Failure, Outcome},
    output::{Show, grid, note},
    session::Session,
};
use mainstay_api_types::{PatchSettings, Settings, routes};
use mainstay_model::engine::{Parameter, RecommendedSetting};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

/// Shows or changes a cluster's settings. Among the changes, `None` resets a parameter.
pub(crate) async fn run(session: &Session, args: SettingsArgs) -> Outcome<()> {
    let mut changes: BTreeMap<_, _> =
        args.set.into_iter().map(|(name, value)| (name, Some(value))).collect();
    for name in args.reset.concat() {
        if changes.insert(name.clone(), None).is_some() {
            return Err(Failure::usage(format!("parameter {name} is in both --set and --reset")));
        }
    }
    // Without `--yes` or `--dry-run`, `--recommended` only lists the recommendations.
    let applies_recommended = args.recommended && (session.common.yes || session.is_dry_run());
    if args.recommended && !applies_recommended {
        return show_recommended(session, &args.name, changes.is_empty()).await;
    }
    if changes.is_empty() && !applies_recommended {
        let settings = session.get(routes::show_settings(&args.name)).await?;
        return session.show(&ListedSettings { settings, all: args.all, search: args.search });
    }
    let before = session.get(routes::show_settings(&args.name)).await?;
    let request = routes::patch_settings(
        &args.name,
        &PatchSettings { settings: changes.clone(), recommended: applies_recommended },
    );
    // The user is asked only if a primary's data does not fit the new settings, such as a lower
    // memory limit, or if the server could not check that.
    session.confirm_if_plan_has(&request, "primaries_without_room", &args.name).await?;
    session.perform(request).await?;
    let after = session.get(routes::show_settings(&args.name)).await?;
    let is_changed = |parameter: &Parameter| {
        changes.keys().any(|name| name.eq_ignore_ascii_case(&parameter.name))
            || before.settings.get(&parameter.name) != after.settings.get(&parameter.name)
    };
    // A parameter of the application is no longer listed once it is reset.
    let removed =
        before.parameters.iter().filter(|parameter| !after.parameters.contains(parameter));
    let names = after
        .parameters
        .iter()
        .chain(removed)
        .filter(|parameter| is_changed(parameter))
        .map(|parameter| parameter.name.clone())
        .collect();
    session.show(&ChangedSettings { settings: after, names })
}

/// Lists the recommended settings, and says how to apply them.
async fn show_recommended(session: &Session, name: &str, is_only_option: bool) -> Outcome<()> {
    if !is_only_option {
        return Err(Failure::usage("--recommended needs --yes if there are other changes"));
    }
    let settings = session.get(routes::show_settings(name)).await?;
    let has_recommendations = !settings.recommended.is_empty();
    session.show(&RecommendedView(settings))?;
    if has_recommendations {
        note(format!(
            "to apply the recommended settings: mainstay cluster settings {name} --recommended --yes"
        ));
    }
    Ok(())
}

/// The settings after a change. People see the changed ones, and scripts get all, as they do
/// without a change.
struct ChangedSettings {
    settings: Settings,
    names: Vec<String>,
}

impl Serialize for ChangedSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.settings.serialize(serializer)
    }
}

impl Show for ChangedSettings {
    fn to_text(&self) -> String {
        let row = |name: &String| match self
            .settings
            .waiting
            .iter()
            .find(|pending| &pending.name == name)
        {
            Some(pending) => vec![
                name.clone(),
                pending.value.clone(),
                format!("after a restart; until then {}", pending.in_force),
            ],
            None if is_custom(&self.settings, name) => {
                vec![name.clone(), HIDDEN.into(), "immediately".into()]
            }
            None => vec![name.clone(), in_force(&self.settings, name), "immediately".into()],
        };
        with_notes(
            grid(&["parameter", "value", "applies"], self.names.iter().map(row)),
            &self.settings,
        )
    }
}

struct RecommendedView(Settings);

impl Serialize for RecommendedView {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.recommended.serialize(serializer)
    }
}

impl Show for RecommendedView {
    fn to_text(&self) -> String {
        if self.0.recommended.is_empty() {
            return "no recommendations: the settings are suitable for this machine".into();
        }
        let row = |setting: &RecommendedSetting| {
            vec![
                setting.name.clone(),
                in_force(&self.0, &setting.name),
                setting.value.clone(),
                setting.reason.clone(),
            ]
        };
        grid(&["parameter", "current", "recommended", "reason"], self.0.recommended.iter().map(row))
    }
}

/// A cluster's settings. People see a selection, and scripts get all.
struct ListedSettings {
    settings: Settings,
    all: bool,
    search: Option<String>,
}

impl Serialize for ListedSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.settings.serialize(serializer)
    }
}

impl ListedSettings {
    fn is_listed(&self, parameter: &Parameter) -> bool {
        let Some(search) = &self.search else {
            return self.all
                || !parameter.advanced
                || self.settings.settings.contains_key(&parameter.name)
                || self.settings.waiting.iter().any(|pending| pending.name == parameter.name);
        };
        let text = format!("{} {}", parameter.name, parameter.description).to_lowercase();
        search.to_lowercase().split_whitespace().all(|word| text.contains(word))
    }

    fn value(&self, parameter: &Parameter) -> Option<String> {
        let Settings { settings, waiting, reasons, in_force, .. } = &self.settings;
        if parameter.custom {
            return Some(HIDDEN.into());
        }
        if let Some(pending) = waiting.iter().find(|pending| pending.name == parameter.name) {
            return Some(format!("{} ({} after a restart)", pending.in_force, pending.value));
        }
        let origin = if reasons.contains_key(&parameter.name) { "recommended" } else { "set" };
        let chosen = settings.get(&parameter.name).map(|value| format!("{value} ({origin})"));
        chosen.or_else(|| in_force.get(&parameter.name).cloned())
    }
}

impl Show for ListedSettings {
    fn to_text(&self) -> String {
        let all = &self.settings.parameters;
        let mut listed: Vec<Parameter> =
            all.iter().filter(|p| self.is_listed(p)).cloned().collect();
        listed.sort_by_key(|parameter| !self.settings.settings.contains_key(&parameter.name));
        let table = engine::parameter_table(&listed, |parameter| self.value(parameter));
        let text = match (all.len() - listed.len(), &self.search) {
            (_, Some(_)) if listed.is_empty() => "no parameter matches".into(),
            (0, _) | (_, Some(_)) => table,
            (more, None) => format!("{table}\n\n{more} more with --all, or with --search WORDS"),
        };
        with_notes(text, &self.settings)
    }
}

/// Stands for the value of an application's own parameter, which may be a secret.
const HIDDEN: &str = "(set; -o json shows it)";

fn is_custom(settings: &Settings, name: &str) -> bool {
    settings.parameters.iter().any(|parameter| parameter.custom && parameter.name == name)
}

/// Returns a parameter's effective value. If no node reports one, it returns the configured value
/// or the default.
fn in_force(settings: &Settings, name: &str) -> String {
    let default = || {
        settings
            .parameters
            .iter()
            .find(|parameter| parameter.name == name)
            .map(|parameter| parameter.default.clone())
    };
    settings
        .in_force
        .get(name)
        .or_else(|| settings.settings.get(name))
        .cloned()
        .or_else(default)
        .unwrap_or_default()
}

fn with_notes(table: String, settings: &Settings) -> String {
    let gap = if settings.warnings.is_empty() { "" } else { "\n" };
    let notes: String =
        settings.warnings.iter().map(|warning| format!("\nnote: {warning}")).collect();
    format!("{table}{gap}{notes}")
}
