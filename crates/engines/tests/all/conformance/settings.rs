//! Tests every listed parameter on a real server: its stated default, a changed value, whether that
//! needs a restart, and the reset.

use crate::conformance::{
    fixture::*,
    profiles::{is_same_value, parse_amount},
};
use mainstay_drivers::engine::{ConfigureOutcome, Node};
use mainstay_model::engine::{Parameter, ParameterKind, TextForm};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_parameter_is_what_it_says() {
    on_every_version(async |fixture| {
        let mut node = fixture.primary("settings").await;
        let mut parameters = fixture.engine.parameters(&fixture.installed.version);
        // It exists only once its library is loaded. The tests of top queries use it.
        parameters.retain(|parameter| parameter.name != "pg_stat_statements.track");
        assert!(!parameters.is_empty());
        assert_eq!(fixture.engine.configure(&node).await.unwrap(), ConfigureOutcome::Unchanged);
        for parameter in &parameters {
            assert_setting(fixture, &node, parameter, &parameter.default, "by default").await;
        }
        let shown = fixture.engine.current_settings(&node).await.unwrap();
        for parameter in &parameters {
            let found = &shown[&parameter.name];
            let fits = *found == parameter.default
                || is_same_value(parameter, &parameter.default, &without_unit(found));
            assert!(fits, "{} is {found}", parameter.name);
        }
        for parameter in &parameters {
            test_parameter(fixture, &mut node, parameter).await;
        }
        test_all_at_once(fixture, &mut node, &parameters).await;
    })
    .await;
}

/// Removes the unit from a value: sizes become bytes, and durations milliseconds.
fn without_unit(value: &str) -> String {
    let is_amount = value.starts_with(|c: char| c.is_ascii_digit()) && !value.contains('.');
    parse_amount(value).filter(|_| is_amount).map_or_else(|| value.into(), |n| n.to_string())
}

/// Changes one parameter alone, and resets it.
async fn test_parameter(fixture: &Fixture, node: &mut Node, parameter: &Parameter) {
    let name = &parameter.name;
    let value = non_default_value(parameter);
    let wanted = if parameter.needs_restart {
        ConfigureOutcome::RestartNeeded
    } else {
        ConfigureOutcome::Reloaded
    };
    node.plan.settings.insert(name.clone(), value.clone());
    assert_eq!(fixture.engine.configure(node).await.unwrap(), wanted, "{name} = {value}");
    let now = if parameter.needs_restart { &parameter.default } else { &value };
    assert_setting(fixture, node, parameter, now, "after a change").await;
    let again = if parameter.needs_restart {
        ConfigureOutcome::RestartNeeded
    } else {
        ConfigureOutcome::Unchanged
    };
    assert_eq!(fixture.engine.configure(node).await.unwrap(), again, "{name} a second time");
    node.plan.settings.remove(name);
    fixture.engine.configure(node).await.unwrap();
    assert_setting(fixture, node, parameter, &parameter.default, "after the way back").await;
    assert_eq!(
        fixture.engine.configure(node).await.unwrap(),
        ConfigureOutcome::Unchanged,
        "{name} was taken back"
    );
    if !parameter.needs_restart {
        test_bounds(fixture, node, parameter).await;
    }
}

/// Checks that each extreme value of a parameter is applied or refused with a message, but never
/// ignored.
async fn test_bounds(fixture: &Fixture, node: &mut Node, parameter: &Parameter) {
    for value in bounds(&parameter.kind) {
        node.plan.settings.insert(parameter.name.clone(), value.clone());
        match fixture.engine.configure(node).await {
            Ok(_) => assert_setting(fixture, node, parameter, &value, "at its bound").await,
            Err(e) => eprintln!("{} = {value}: {}", parameter.name, e.message),
        }
    }
    node.plan.settings.remove(&parameter.name);
    fixture.engine.configure(node).await.unwrap();
}

async fn test_all_at_once(fixture: &Fixture, node: &mut Node, parameters: &[Parameter]) {
    // A number without a unit means the same to Mainstay and to the server.
    let values: Vec<_> =
        parameters.iter().map(|p| (p, without_unit(&non_default_value(p)))).collect();
    node.plan.settings.extend(values.iter().map(|(p, v)| (p.name.clone(), v.clone())));
    let waits = parameters.iter().any(|p| p.needs_restart);
    let wanted = if waits { ConfigureOutcome::RestartNeeded } else { ConfigureOutcome::Reloaded };
    assert_eq!(fixture.engine.configure(node).await.unwrap(), wanted);
    fixture.stop(node).await;
    fixture.start_until(node, is_primary).await;
    for (parameter, value) in &values {
        assert_setting(fixture, node, parameter, value, "after a restart").await;
    }
    assert_eq!(fixture.engine.configure(node).await.unwrap(), ConfigureOutcome::Unchanged);
    node.plan.settings.clear();
    assert_eq!(
        fixture.engine.configure(node).await.unwrap(),
        wanted,
        "all were removed while they were in force"
    );
    node.plan.settings = parameters.iter().map(|p| (p.name.clone(), p.default.clone())).collect();
    fixture.engine.configure(node).await.unwrap();
    fixture.stop(node).await;
    fixture.start_until(node, is_primary).await;
    for parameter in parameters {
        assert_setting(fixture, node, parameter, &parameter.default, "as a chosen value").await;
    }
}

async fn assert_setting(
    fixture: &Fixture,
    node: &Node,
    parameter: &Parameter,
    value: &str,
    when: &str,
) {
    let found = fixture.admin(node).await.setting(&parameter.name).await.unwrap();
    assert!(
        is_same_value(parameter, value, &found),
        "{} {when}: {found}, not {value}",
        parameter.name
    );
}

/// Returns a valid value that is not the default.
fn non_default_value(parameter: &Parameter) -> String {
    let default = parse_amount(&parameter.default);
    match &parameter.kind {
        ParameterKind::Integer { min, max, .. } => {
            let now: i64 = parameter.default.parse().unwrap();
            if now < *max { now + 1 } else { now - 1 }.max(*min).to_string()
        }
        ParameterKind::Size { min, max } => {
            let now = default.unwrap();
            let step = (*min).max(16 << 20);
            let value = if now == 0 { step } else { now * 2 };
            assert!(value <= *max);
            format!("{}kB", value >> 10)
        }
        ParameterKind::Duration { max, .. } => format!("{}ms", (default.unwrap() + 1000).min(*max)),
        ParameterKind::Decimal { max, .. } => {
            let now: f64 = parameter.default.parse().unwrap();
            if now + 0.5 <= *max { now + 0.5 } else { now / 2.0 }.to_string()
        }
        ParameterKind::Boolean => {
            if ["on", "yes"].contains(&parameter.default.as_str()) { "off" } else { "on" }.into()
        }
        ParameterKind::OneOf { values } => {
            values.iter().rev().find(|v| **v != parameter.default).unwrap().clone()
        }
        ParameterKind::Text { form: Some(TextForm::Url) } => "http://localhost".into(),
        ParameterKind::Text { .. } if parameter.name == "sql_mode" => "ANSI_QUOTES".into(),
        ParameterKind::Text { .. } if parameter.name == "time_zone" => "+02:00".into(),
        ParameterKind::Text { .. } | ParameterKind::Unknown(_) => "localhost".into(),
    }
}

fn bounds(kind: &ParameterKind) -> Vec<String> {
    match kind {
        ParameterKind::Integer { min, max, .. } => vec![min.to_string(), max.to_string()],
        ParameterKind::Decimal { min, max } => vec![min.to_string(), max.to_string()],
        ParameterKind::Size { min, max } => vec![format!("{}kB", min >> 10), max.to_string()],
        ParameterKind::Duration { min, max } => vec![format!("{min}ms"), max.to_string()],
        ParameterKind::Boolean => vec!["on".into(), "off".into()],
        ParameterKind::OneOf { values } => values.clone(),
        ParameterKind::Text { .. } | ParameterKind::Unknown(_) => vec![],
    }
}
