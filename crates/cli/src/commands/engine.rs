//! `mainstay engine …`

use crate::{
    args::engine::EngineVerb,
    commands::builds,
    exit::Outcome,
    output::{Format, Row, Show, card, grid, note, yes_no},
    session::Session,
};
use mainstay_api_types::{Engine, routes};
use mainstay_model::{
    amount::{format_duration, format_size},
    cluster::ClusterMode,
    engine::{Parameter, ParameterKind},
};

pub(crate) async fn run(session: &Session, verb: EngineVerb) -> Outcome<()> {
    match verb {
        EngineVerb::Install(args) => builds::install(session, args).await,
        EngineVerb::Update { engine } => builds::update(session, engine).await,
        EngineVerb::Verify { engines } => builds::verify(session, engines).await,
        EngineVerb::Remove { engine } => builds::remove(session, &engine).await,
        EngineVerb::Bundle(args) => super::bundle::bundle(&session.common, args).await.map(drop),
        EngineVerb::List { available: true } => builds::list(session).await,
        EngineVerb::List { available: false } => {
            let engines = session.list(routes::list_engines()).await?;
            session.show(&engines)?;
            if session.format() == Format::Table {
                builds::warn_of_vulnerabilities(
                    engines
                        .iter()
                        .flat_map(|engine| &engine.builds)
                        .filter(|build| build.installed),
                );
                note(
                    "`mainstay engine show NAME` says how to install an engine, and what is experimental about it",
                );
            }
            Ok(())
        }
        EngineVerb::Show { engine } => {
            let (name, _version) = mainstay_model::build::parse_spec(&engine);
            session.get_and_show(routes::show_engine(name)).await
        }
    }
}

/// Formats an engine as `postgres 18.6 (build 3fa9c1d2e4b5)`.
pub fn with_build(engine: &str, version: &str, build: Option<&str>) -> String {
    format!("{engine} {version}{}", build.map(|id| format!(" (build {id})")).unwrap_or_default())
}

fn modes(engine: &Engine) -> String {
    if engine.is_attached() {
        return "attached (backups only)".into();
    }
    engine.modes.iter().map(|mode| mode.text(ClusterMode::as_str)).collect::<Vec<_>>().join(", ")
}

impl Row for Engine {
    const EMPTY_MESSAGE: &'static str = "no engines";
    const HEADER: &'static [&'static str] = &["name", "title", "available", "versions", "modes"];
    fn cells(&self) -> Vec<String> {
        let versions = if self.available {
            self.versions.join(", ")
        } else if !self.builds.is_empty() {
            "installed when needed".into()
        } else if !self.install_command.is_empty() {
            "package needed".into()
        } else {
            "manual installation".into()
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
    fn to_text(&self) -> String {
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
        format!("{head}{tested}{backups}{notes}\n\n{}", parameter_table(&self.parameters, |_| None))
    }
}

/// Formats a table of parameters. `value_of` returns a parameter's value if it is not the default.
pub fn parameter_table(
    parameters: &[Parameter],
    value_of: impl Fn(&Parameter) -> Option<String>,
) -> String {
    let row = |parameter: &Parameter| {
        let value = value_of(parameter).unwrap_or_else(|| parameter.default.clone());
        let restart = match (parameter.creation_only, parameter.needs_restart) {
            (true, _) => "at creation",
            (false, true) => "after restart",
            (false, false) => "immediately",
        };
        vec![
            parameter.name.clone(),
            value,
            range(&parameter.kind),
            restart.into(),
            parameter.description.clone(),
        ]
    };
    grid(&["parameter", "value", "range", "applies", "description"], parameters.iter().map(row))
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
        ParameterKind::OneOf { values } => {
            let has_commas = values.iter().any(|value| value.contains(','));
            let list = values.join(if has_commas { "; " } else { ", " });
            // One long list would widen every row of the table.
            if list.len() > 80 { format!("one of {} values", values.len()) } else { list }
        }
        ParameterKind::Unknown(json) => json.to_string(),
    }
}
