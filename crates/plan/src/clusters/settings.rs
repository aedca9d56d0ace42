//! Checks settings that a user sets: their names and their ranges.

use mainstay_drivers::egress::host_and_port;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result,
    amount::{
        format_duration, format_size, normalize_duration, normalize_size, parse_bool,
        parse_duration, parse_size,
    },
    engine::{EngineEntry, Parameter, ParameterCatalogue, ParameterKind, TextForm},
    error::{closest_name, sanitize},
};
use std::{collections::BTreeMap, net::IpAddr};

/// The maximum length, in characters, of a value that may be any single line of text.
const MAX_LINE: usize = 4000;

/// Like [`normalize`], for an engine whose entry has all its parameters.
pub fn validate_and_normalize(
    engine: &EngineEntry,
    settings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>> {
    normalize(&engine.into(), settings)
}

/// The settings as they are stored, or the first error. Settings with the value `null` were removed
/// before.
pub fn normalize(
    catalogue: &ParameterCatalogue,
    settings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>> {
    let normalize_setting = |(name, value): (&String, &String)| {
        let parameter = catalogue.find(name).ok_or_else(|| refusal(catalogue, name))?;
        Ok((parameter.name.clone(), validate_value(parameter, value)?))
    };
    settings.iter().map(normalize_setting).collect()
}

/// Fails for a number without a unit that may be meant in the engine's own unit, whereas Mainstay
/// reads bytes and milliseconds. A value that is `stored` already can be repeated.
pub fn require_units(
    catalogue: &ParameterCatalogue,
    stored: &BTreeMap<String, String>,
    typed: &BTreeMap<String, String>,
) -> Result<()> {
    let ambiguity = |(name, value): (&String, &String)| {
        let Parameter { name, kind, .. } = catalogue.find(name)?;
        let unit = *catalogue.own_units.get(name)?;
        let number = value.trim().parse::<u64>().ok().filter(|number| *number > 0)?;
        let in_own_unit = number.saturating_mul(unit);
        let (max, own, plain, noun) = match kind {
            ParameterKind::Size { max, .. } => {
                (*max, format_size(in_own_unit), format_size(number), "bytes")
            }
            ParameterKind::Duration { max, .. } => {
                (*max, format_duration(in_own_unit), format_duration(number), "milliseconds")
            }
            _ => return None,
        };
        // The number clearly means bytes or milliseconds if it is too large for the engine's unit.
        let is_clearly_plain = in_own_unit > max && number >= unit;
        let is_stored = stored.get(name).is_some_and(|stored| stored == value.trim());
        let message = format!(
            "{name}={number} needs a unit: write {name}={own} for what the database itself means \
             by that number, or {name}={plain} for {noun}"
        );
        (!is_clearly_plain && !is_stored)
            .then(|| Error::invalid(&format!("settings.{name}"), message))
    };
    typed.iter().find_map(ambiguity).map_or(Ok(()), Err)
}

/// Fails if a parameter differs that can be set only when a cluster is created.
pub fn require_changeable(
    parameters: &[Parameter],
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<()> {
    for Parameter { name, default, .. } in parameters.iter().filter(|p| p.creation_only) {
        let wanted = after.get(name).unwrap_or(default);
        if wanted != before.get(name).unwrap_or(default) {
            let create = ActionKind::CreateCluster.action();
            let hint = format!(
                "run {create} with --set {name}={wanted}, and migrate the data to the new cluster"
            );
            let message = format!("{name} can be set only when a cluster is created");
            return Err(Error::invalid(&format!("settings.{name}"), message)
                .with_hint(Message::new(hint, [create]))
                .with_code(ErrorCode::SettingNotAllowed));
        }
    }
    Ok(())
}

/// The names of the parameters that differ, and whose change takes effect only after a restart.
pub fn needing_restart(
    parameters: &[Parameter],
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Vec<String> {
    parameters
        .iter()
        .filter(|p| p.needs_restart && before.get(&p.name) != after.get(&p.name))
        .map(|p| p.name.clone())
        .collect()
}

/// Returns a note for each number that was given without its unit, which says how it is read.
pub fn assumed_units(parameters: &[Parameter], settings: &BTreeMap<String, String>) -> Vec<String> {
    let assumed = |(name, value): (&String, &String)| {
        let number = value.trim().parse::<u64>().ok().filter(|n| *n > 0)?;
        let (meaning, hint) = match &parameters.iter().find(|p| &p.name == name)?.kind {
            ParameterKind::Duration { .. } if number < 1000 => {
                (format_duration(number), format!("; for seconds, write {number}s"))
            }
            ParameterKind::Duration { .. } => (format_duration(number), String::new()),
            ParameterKind::Size { .. } => (format_size(number), String::new()),
            ParameterKind::Integer { unit: Some(unit), .. } => {
                (unit.format_amount(number), String::new())
            }
            _ => return None,
        };
        Some(format!("{name}={number} has no unit and means {meaning}{hint}"))
    };
    settings.iter().filter_map(assumed).collect()
}

/// The error for a name that is not in the catalogue. Its hint says why the parameter cannot be
/// set, or suggests a similar name.
fn refusal(catalogue: &ParameterCatalogue, name: &str) -> Error {
    let names = catalogue.parameters.iter().map(|p| p.name.as_str());
    let closest = closest_name(name, names).map(|closest| format!("did you mean {closest}?"));
    let list = ActionKind::ChangeSettings.action().with_args("--all");
    let list_hint = || Message::new(format!("{list} lists those that can"), [list.clone()]);
    let hint = catalogue.refusals.get(name).cloned().or(closest);
    let hint = hint.or_else(|| catalogue.other_parameters.clone());
    let name = sanitize(name);
    let message = format!("\"{name}\" is not a setting that can be changed here");
    Error::invalid(&format!("settings.{name}"), message)
        .with_hint(hint.map_or_else(list_hint, Message::from))
        .with_code(ErrorCode::SettingNotAllowed)
}

fn validate_value(parameter: &Parameter, value: &str) -> Result<String> {
    let name = &parameter.name;
    let field = format!("settings.{}", sanitize(name));
    // A custom parameter belongs to the application, and its value may be a secret.
    let shown = if parameter.custom { "…".into() } else { sanitize(value) };
    let invalid_value = || {
        let detail = if parameter.description.is_empty() {
            String::new()
        } else {
            format!(" ({})", parameter.description)
        };
        Error::invalid(
            &field,
            format!(
                "\"{shown}\" is not valid for {name}: {}{detail}",
                describe_range(&parameter.kind)
            ),
        )
    };
    normalize_value(&parameter.kind, value.trim()).ok_or_else(invalid_value)
}

/// The value as it is stored; `None` if it is out of range.
fn normalize_value(kind: &ParameterKind, value: &str) -> Option<String> {
    match kind {
        ParameterKind::Integer { min, max, unit } => {
            let number = value
                .parse::<i64>()
                .ok()
                .or_else(|| unit.and_then(|unit| unit.parse_amount(value)));
            number.filter(|v| (*min..=*max).contains(v)).map(|v| v.to_string())
        }
        // No exponent and no infinity.
        ParameterKind::Decimal { min, max } => {
            let is_plain = value.chars().all(|c| c.is_ascii_digit() || ".-".contains(c));
            (is_plain && value.parse::<f64>().is_ok_and(|v| (*min..=*max).contains(&v)))
                .then(|| value.into())
        }
        ParameterKind::Size { min, max } => parse_size(value)
            .filter(|v| (*min..=*max).contains(v))
            .and_then(|_| normalize_size(value)),
        ParameterKind::Duration { min, max } => parse_duration(value)
            .filter(|v| (*min..=*max).contains(v))
            .and_then(|_| normalize_duration(value)),
        ParameterKind::Unknown(_) => None,
        ParameterKind::Boolean => parse_bool(value).map(|on| if on { "on" } else { "off" }.into()),
        ParameterKind::Text { is_line: true, .. } => {
            let fits = value.chars().count() <= MAX_LINE && !value.contains(char::is_control);
            fits.then(|| value.into())
        }
        // The text ends up in configuration files, and in commands that people run.
        ParameterKind::Text { form, .. } => {
            let is_safe = value.chars().count() <= 500
                && !value.contains(|c: char| c.is_control() || "'\"`\\$".contains(c));
            (is_safe && form.is_none_or(|form| value.is_empty() || has_form(form, value)))
                .then(|| value.into())
        }
        ParameterKind::OneOf { values } => {
            let similar = |typed: &str| {
                let typed = typed.replace(' ', "");
                values.iter().find(|v| v.replace(' ', "").eq_ignore_ascii_case(&typed))
            };
            let switch = || similar(if parse_bool(value)? { "on" } else { "off" });
            values.iter().find(|v| *v == value).or_else(|| similar(value)).or_else(switch).cloned()
        }
    }
}

fn has_form(form: TextForm, value: &str) -> bool {
    match form {
        TextForm::Host => {
            value.parse::<IpAddr>().is_ok()
                || value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        }
        TextForm::Url => host_and_port("url", value).is_ok(),
    }
}

fn describe_range(kind: &ParameterKind) -> String {
    match kind {
        ParameterKind::Integer { min, max, unit } => {
            let unit_suffix = unit.map_or(String::new(), |unit| format!(" of {}", unit.describe()));
            format!("a whole number from {min} to {max}{unit_suffix}")
        }
        ParameterKind::Decimal { min, max } => format!("a number from {min} to {max}"),
        ParameterKind::Size { min, max } => {
            format!(
                "a size such as 64MB (without a unit: bytes), from {} to {}",
                format_size(*min),
                format_size(*max)
            )
        }
        ParameterKind::Duration { min, max } => {
            format!(
                "a duration such as 500ms or 30s, from {} to {}",
                format_duration(*min),
                format_duration(*max)
            )
        }
        ParameterKind::Unknown(_) => "of a type that only a later version of Mainstay knows".into(),
        ParameterKind::Boolean => "on or off".into(),
        ParameterKind::Text { form: Some(TextForm::Host), .. } => {
            "a host name or an address, without a port".into()
        }
        ParameterKind::Text { form: Some(TextForm::Url), .. } => {
            "a URL that begins with http:// or https://".into()
        }
        ParameterKind::Text { is_line: true, .. } => {
            format!("one line of at most {MAX_LINE} characters")
        }
        ParameterKind::Text { form: None, .. } => {
            "at most 500 characters, without quotes, `, \\, $ and control characters".into()
        }
        ParameterKind::OneOf { values } => {
            let has_commas = values.iter().any(|value| value.contains(','));
            format!("one of {}", values.join(if has_commas { "; " } else { ", " }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::engine::{EngineCategory, ParameterUnit};

    fn parameters() -> Vec<Parameter> {
        let p = |name: &str, kind| Parameter {
            name: name.into(),
            kind,
            default: String::new(),
            needs_restart: false,
            description: String::new(),
            advanced: false,
            creation_only: false,
            custom: false,
        };
        vec![
            p("max_connections", ParameterKind::Integer { min: 10, max: 1000, unit: None }),
            p(
                "log_after",
                ParameterKind::Integer {
                    min: -1,
                    max: 60_000,
                    unit: Some(ParameterUnit::Milliseconds),
                },
            ),
            p(
                "log_files",
                ParameterKind::Integer {
                    min: -1,
                    max: 60_000,
                    unit: Some(ParameterUnit::Kilobytes),
                },
            ),
            p(
                "idle",
                ParameterKind::Integer { min: 0, max: 600, unit: Some(ParameterUnit::Seconds) },
            ),
            p("work_mem", ParameterKind::Size { min: 1 << 16, max: 1 << 30 }),
            p("timeout", ParameterKind::Duration { min: 0, max: 60_000 }),
            p("jit", ParameterKind::Boolean),
            p("cost", ParameterKind::Decimal { min: 0.0, max: 10.0 }),
        ]
    }

    fn engine() -> EngineEntry {
        EngineEntry {
            client_family: None,
            fixed_user: None,
            download: String::new(),
            experimental: None,
            name: "memo".into(),
            title: "Memo".into(),
            category: EngineCategory::Databases.into(),
            purpose: String::new(),
            versions: vec![],
            available: true,
            install_hint: String::new(),
            install_command: String::new(),
            builds: vec![],
            modes: vec![],
            multi_primary_notes: vec![],
            backup_note: None,
            migration: None,
            capabilities: vec![],
            default_port: 1,
            parameters: parameters(),
            other_parameters: Some("ask the database".into()),
            backup_note_actions: vec![],
        }
    }

    #[test]
    fn a_text_has_its_form_or_is_empty() {
        let fits = |form, value| {
            normalize_value(&ParameterKind::Text { form: Some(form), is_line: false }, value)
                .is_some()
        };
        assert!(
            ["", "kafka.example.com", "10.0.0.1", "::1"]
                .iter()
                .all(|host| fits(TextForm::Host, host))
        );
        assert!(
            !["kafka:9092", "http://kafka", "a b"].iter().any(|host| fits(TextForm::Host, host))
        );
        assert!(
            ["", "https://login.example.com", "http://login:8080/auth"]
                .iter()
                .all(|url| fits(TextForm::Url, url))
        );
        assert!(
            !["login.example.com", "https://", "https://a/$b"]
                .iter()
                .any(|url| fits(TextForm::Url, url))
        );
    }

    #[test]
    fn a_number_alone_is_told_its_unit() {
        let typed = [
            ("timeout", "30"),
            ("timeout", "30000"),
            ("work_mem", "1048576"),
            ("idle", "7"),
            ("log_files", "10"),
        ];
        let told = typed.map(|(name, value)| {
            assumed_units(&parameters(), &[(name.to_string(), value.to_string())].into()).concat()
        });
        assert_eq!(
            told,
            [
                "timeout=30 has no unit and means 30ms; for seconds, write 30s",
                "timeout=30000 has no unit and means 30s",
                "work_mem=1048576 has no unit and means 1MB",
                "idle=7 has no unit and means 7s",
                "log_files=10 has no unit and means 10kB",
            ]
        );
        for clear in [
            ("timeout", "30s"),
            ("timeout", "0"),
            ("max_connections", "100"),
            ("log_after", "-1"),
            ("unknown", "7"),
        ] {
            assert!(
                assumed_units(&parameters(), &[(clear.0.to_string(), clear.1.to_string())].into())
                    .is_empty(),
                "{clear:?}"
            );
        }
    }

    #[test]
    fn a_number_that_the_engine_would_read_differently_needs_a_unit() {
        let own_units = [("work_mem".to_string(), 1024), ("timeout".to_string(), 1000)].into();
        let catalogue = ParameterCatalogue { own_units, ..ParameterCatalogue::from(&engine()) };
        let stored = BTreeMap::from([("work_mem".to_string(), "131072".to_string())]);
        let check = |name: &str, value: &str| {
            require_units(&catalogue, &stored, &[(name.to_string(), value.to_string())].into())
        };
        for (name, value, advice) in [
            ("work_mem", "65536", "work_mem=64MB for"),
            ("WORK_MEM", "4096", "work_mem=4MB for"),
            ("timeout", "30", "timeout=30s for"),
            ("timeout", "100", "timeout=100ms for"),
        ] {
            let message = check(name, value).unwrap_err().message;
            assert!(message.contains(advice), "{message}");
        }
        for (name, value) in [
            ("work_mem", "64MB"),
            ("work_mem", "131072"),
            ("work_mem", "268435456"),
            ("timeout", "0"),
            ("timeout", "30000"),
            ("idle", "30"),
        ] {
            assert!(check(name, value).is_ok(), "{name}={value}");
        }
    }

    #[test]
    fn in_range() {
        for (name, typed, kept) in [
            ("max_connections", "100", "100"),
            ("work_mem", "64MB", "64MB"),
            ("work_mem", "1 GiB", "1GB"),
            ("work_mem", "1024m", "1GB"),
            ("timeout", "30s", "30s"),
            ("timeout", "0", "0"),
            ("timeout", "1 min", "1min"),
            ("jit", "off", "off"),
            ("jit", "false", "off"),
            ("cost", "1.1", "1.1"),
            ("log_after", "-1", "-1"),
            ("log_after", "500ms", "500"),
            ("log_after", "1.5 s", "1500"),
            ("log_files", "10MB", "10240"),
            ("log_files", "10", "10"),
            ("idle", "5min", "300"),
        ] {
            let read =
                validate_and_normalize(&engine(), &[(name.to_string(), typed.to_string())].into())
                    .unwrap();
            assert_eq!(read[name], kept, "{name}={typed}");
        }
    }

    #[test]
    fn what_runs_code_or_is_out_of_range_is_refused() {
        let bad = [
            ("archive_command", "id"),
            ("shared_preload_libraries", "x"),
            ("dir", "/etc"),
            ("max_connections", "9"),
            ("max_connections", "1.5"),
            ("max_connections", "100\nfsync = off"),
            ("work_mem", "64 MB x"),
            ("work_mem", "2GB"),
            ("work_mem", "99999999999999999999GB"),
            ("timeout", "2min"),
            ("jit", "maybe"),
            ("max_connections", "100ms"),
            ("log_after", "2min"),
            ("log_after", "10MB"),
            ("idle", "1500ms"),
            ("cost", "11"),
            ("cost", "1e0"),
            ("é", "1"),
        ];
        for (n, v) in bad {
            let e = validate_and_normalize(&engine(), &[(n.to_string(), v.to_string())].into())
                .expect_err(n);
            assert!(e.field.unwrap().starts_with("settings."));
        }
    }

    #[test]
    fn what_is_fixed_at_creation_can_only_be_repeated() {
        let mut all = parameters();
        all[0].creation_only = true;
        all[0].default = "10".into();
        let with = |value: &str| BTreeMap::from([(all[0].name.clone(), value.to_string())]);
        assert!(require_changeable(&all, &BTreeMap::new(), &with("10")).is_ok());
        assert!(require_changeable(&all, &with("20"), &with("20")).is_ok());
        assert!(require_changeable(&all, &with("20"), &BTreeMap::new()).is_err());
    }

    #[test]
    fn only_changed_parameters_ask_for_a_restart() {
        let mut all = parameters();
        all[0].needs_restart = true;
        let before = BTreeMap::from([("max_connections".to_string(), "50".to_string())]);
        let mut after = before.clone();
        after.insert("jit".into(), "off".into());
        assert!(needing_restart(&all, &before, &after).is_empty());
        after.remove("max_connections");
        assert_eq!(needing_restart(&all, &before, &after), ["max_connections"]);
    }
}
