//! `mainstay engine …`

use crate::{
    args::engine::EngineVerb,
    commands::builds,
    exit::{Exit, Outcome},
    output::{Format, Row, Show, card, grid, note, yes_no},
    session::Session,
};
use mainstay_api_types::{Engine, routes};
use mainstay_model::{
    amount::{format_duration, format_size},
    engine::{Parameter, ParameterKind},
};

pub(crate) async fn run(s: &Session, verb: EngineVerb) -> Outcome {
    match verb {
        EngineVerb::Install(a) => builds::install(s, a).await?,
        EngineVerb::Update { engine } => builds::update(s, engine).await?,
        EngineVerb::Verify { engines } => return builds::verify(s, engines).await,
        EngineVerb::Remove { engine } => builds::remove(s, &engine).await?,
        EngineVerb::Bundle(a) => return super::bundle::bundle(&s.common, a).await,
        EngineVerb::List { available: true } => builds::list(s).await?,
        EngineVerb::List { available: false } => {
            let all = s.list(routes::list_engines()).await?;
            s.show(&all)?;
            if s.format() == Format::Table {
                builds::warn(
                    all.iter().flat_map(|engine| &engine.builds).filter(|build| build.installed),
                );
                note(
                    "`mainstay engine show NAME` says how to install an engine, and what is experimental about it",
                );
            }
        }
        EngineVerb::Show { engine } => s.show(
            &s.get(routes::show_engine(mainstay_model::build::parse_spec(&engine).0)).await?,
        )?,
    }
    Ok(Exit::Done)
}

/// `postgres 18.6 (build 3fa9c1d2e4b5)`
pub fn with_build(engine: &str, version: &str, build: Option<&str>) -> String {
    format!("{engine} {version}{}", build.map(|id| format!(" (build {id})")).unwrap_or_default())
}

fn modes(e: &Engine) -> String {
    if e.is_attached() {
        return "attached (backups only)".into();
    }
    e.modes.iter().map(|m| m.as_str()).collect::<Vec<_>>().join(", ")
}

impl Row for Engine {
    const NONE: &'static str = "no engines";
    const HEADER: &'static [&'static str] = &["name", "title", "available", "versions", "modes"];
    fn cells(&self) -> Vec<String> {
        let versions =
            match (self.available, self.builds.is_empty(), self.install_command.is_empty()) {
                (true, ..) => self.versions.join(", "),
                (_, false, _) => "installed when needed".into(),
                (_, _, false) => "package needed".into(),
                _ => "manual installation".into(),
            };
        let title = format!(
            "{}{}",
            self.title,
            if self.experimental.is_some() { " (experimental)" } else { "" }
        );
        vec![self.name.clone(), title, yes_no(self.available), versions, modes(self)]
    }
}

impl Show for Engine {
    fn people(&self) -> String {
        let head = card(&[
            ("name", self.name.clone()),
            ("title", self.title.clone()),
            ("purpose", self.purpose.clone()),
            ("available", yes_no(self.available)),
            ("versions", self.versions.join(", ")),
            ("builds", mainstay_model::build::describe_builds(&self.builds)),
            ("to install", self.install_hint.clone()),
            ("modes", modes(self)),
            ("capabilities", self.capabilities.join(", ")),
            ("default port", self.default_port.to_string()),
        ]);
        let notes: String =
            self.multi_primary_notes.iter().map(|note| format!("\n  {note}")).collect();
        let notes =
            if notes.is_empty() { notes } else { format!("\n\nmode multi-primary:{notes}") };
        let backups = self
            .backup_note
            .as_ref()
            .map(|note| format!("\n\nbackups:\n  {note}"))
            .unwrap_or_default();
        let tested = self
            .experimental
            .as_ref()
            .map(|tested| format!("\n\nexperimental:\n  {tested}"))
            .unwrap_or_default();
        format!("{head}{tested}{backups}{notes}\n\n{}", parameters(&self.parameters, |_| None))
    }
}

/// `set` says what a parameter was set to, where it was.
pub fn parameters(all: &[Parameter], set: impl Fn(&Parameter) -> Option<String>) -> String {
    let row = |p: &Parameter| {
        let value = set(p).unwrap_or_else(|| p.default.clone());
        let restart = if p.needs_restart { "after restart" } else { "immediately" };
        vec![p.name.clone(), value, range(&p.kind), restart.into(), p.description.clone()]
    };
    grid(&["parameter", "value", "range", "applies", "description"], all.iter().map(row))
}

fn range(kind: &ParameterKind) -> String {
    match kind {
        ParameterKind::Integer { min, max, .. } => format!("{min} to {max}"),
        ParameterKind::Decimal { min, max } => format!("{min} to {max}"),
        ParameterKind::Size { min, max } => {
            format!("{} to {}", format_size(*min), format_size(*max))
        }
        ParameterKind::Duration { min, max } => {
            format!("{} to {}", format_duration(*min), format_duration(*max))
        }
        ParameterKind::Text { .. } => "text".into(),
        ParameterKind::Boolean => "on, off".into(),
        ParameterKind::OneOf { values } => values.join(", "),
    }
}
