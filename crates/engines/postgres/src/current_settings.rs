//! Reads a running server's current settings, and finds those that wait for a restart.

use crate::{
    connect::Session,
    extensions::preloaded,
    monitoring::TRACK,
    parameters::{PostgresSetting, wanted},
    slot_sync, standby_limits,
};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    amount::{format_duration, format_size, parse_duration, parse_size},
    engine::{PRELOAD_SETTING, ParameterKind, PendingSetting},
};
use std::collections::BTreeMap;
use tokio_postgres::{Error, Row};

const SETTINGS: &str = "
SELECT name, setting, coalesce(unit, '') AS unit, boot_val, source = 'configuration file' AS from_file
  FROM pg_settings WHERE name = ANY($1)";

/// Every listed parameter as it is now, with its unit.
pub(super) async fn settings(
    session: &Session,
    node: &Node,
) -> Result<BTreeMap<String, String>, Error> {
    let wanted = wanted(&node.plan);
    let rows = ask(session, &wanted).await?;
    let shown = |w: &PostgresSetting| match rows.get(w.name) {
        Some(now) => Some((w.name.to_string(), in_words(&w.kind, now))),
        // Its library is not loaded.
        None => (w.name == TRACK).then(|| (TRACK.into(), w.default.into())),
    };
    Ok(wanted.iter().filter_map(shown).collect())
}

/// Asked by value, not by `pending_restart`: the server keeps that mark for a setting that was
/// taken back before the restart, and a replica may hold a limit up that is wanted lower.
pub(super) async fn waiting(session: &Session, node: &Node) -> Result<Vec<PendingSetting>, Error> {
    let mut wanted: Vec<_> = wanted(&node.plan).into_iter().filter(|w| w.needs_restart).collect();
    let libraries = ParameterKind::OneOf { values: vec![] };
    let loaded = Some(preloaded(node));
    wanted.push(PostgresSetting {
        name: PRELOAD_SETTING,
        kind: libraries,
        needs_restart: true,
        value: loaded,
        default: "",
    });
    if slot_sync::syncs(node) {
        wanted.push(PostgresSetting {
            name: slot_sync::SYNC,
            kind: ParameterKind::Boolean,
            needs_restart: true,
            value: Some("on".into()),
            default: "off",
        });
    }
    let rows = ask(session, &wanted).await?;
    Ok(wanted.iter().filter_map(|w| wait_of(w, rows.get(w.name)?)).collect())
}

async fn ask(
    session: &Session,
    wanted: &[PostgresSetting],
) -> Result<BTreeMap<String, ReportedSetting>, Error> {
    let names: Vec<&str> = wanted.iter().map(|w| w.name).collect();
    session
        .query(SETTINGS, &[&names])
        .await?
        .iter()
        .map(|row| Ok((row.try_get("name")?, ReportedSetting::of(row)?)))
        .collect()
}

struct ReportedSetting {
    setting: String,
    /// `kB`, `8kB`, `s`; empty where there is none.
    unit: String,
    boot: Option<String>,
    from_file: bool,
}

impl ReportedSetting {
    fn of(row: &Row) -> Result<ReportedSetting, Error> {
        Ok(ReportedSetting {
            setting: row.try_get("setting")?,
            unit: row.try_get("unit")?,
            boot: row.try_get("boot_val")?,
            from_file: row.try_get("from_file")?,
        })
    }
}

fn wait_of(w: &PostgresSetting, now: &ReportedSetting) -> Option<PendingSetting> {
    let waits = match &w.value {
        Some(value) => !is_same(&w.kind, value, now),
        // Chosen once and taken back.
        None => now.from_file && now.boot.as_deref() != Some(now.setting.as_str()),
    };
    let value = w.value.clone().unwrap_or_else(|| w.default.into());
    let lower = || value.parse::<i64>().ok() < now.setting.parse::<i64>().ok();
    waits.then(|| PendingSetting {
        name: w.name.into(),
        in_force: in_words(&w.kind, now),
        primary_first: standby_limits::is_one(w.name) && lower(),
        replicas_first: standby_limits::is_one(w.name) && !lower(),
        value: or_none(&value),
    })
}

/// Bytes or milliseconds in one of the server's units.
fn one(kind: &ParameterKind, unit: &str) -> Option<u64> {
    let unit = if unit.starts_with(|c: char| c.is_ascii_digit()) {
        unit.to_string()
    } else {
        format!("1{unit}")
    };
    if matches!(kind, ParameterKind::Duration { .. }) {
        parse_duration(&unit)
    } else {
        parse_size(&unit)
    }
}

/// The server rounds to its own unit.
fn is_same(kind: &ParameterKind, wanted: &str, now: &ReportedSetting) -> bool {
    let amount = match kind {
        ParameterKind::Size { .. } => parse_size(wanted),
        ParameterKind::Duration { .. } => parse_duration(wanted),
        ParameterKind::Decimal { .. } => {
            return wanted.parse::<f64>().ok() == now.setting.parse::<f64>().ok();
        }
        _ => return wanted == now.setting,
    };
    let rounded = amount.zip(one(kind, &now.unit)).map(|(amount, one)| (amount + one / 2) / one);
    rounded.is_some() && rounded == now.setting.parse().ok()
}

fn or_none(text: &str) -> String {
    if text.is_empty() { "none".into() } else { text.into() }
}

fn in_words(kind: &ParameterKind, now: &ReportedSetting) -> String {
    let amount = || now.setting.parse::<u64>().ok()?.checked_mul(one(kind, &now.unit)?);
    let written = match kind {
        ParameterKind::Size { .. } => amount().map(format_size),
        ParameterKind::Duration { .. } => amount().map(format_duration),
        // From version 18 on, `log_connections` is a list that also takes `on` and `off`.
        ParameterKind::Boolean => now.setting.is_empty().then(|| "off".into()),
        _ => None,
    };
    written.unwrap_or_else(|| or_none(&now.setting))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(setting: &str, unit: &str, from_file: bool) -> ReportedSetting {
        ReportedSetting {
            setting: setting.into(),
            unit: unit.into(),
            boot: Some("100".into()),
            from_file,
        }
    }

    fn limit(value: Option<&str>) -> PostgresSetting {
        let kind = ParameterKind::Integer { min: 0, max: 1000, unit: None };
        PostgresSetting {
            name: "max_connections",
            kind,
            needs_restart: true,
            value: value.map(String::from),
            default: "100",
        }
    }

    #[test]
    fn amounts_are_compared_in_the_servers_unit() {
        let memory = ParameterKind::Size { min: 0, max: u64::MAX };
        assert!(is_same(&memory, "128MB", &reported("16384", "8kB", true)));
        assert!(is_same(&memory, "134217729B", &reported("16384", "8kB", true)));
        assert!(!is_same(&memory, "64MB", &reported("16384", "8kB", true)));
        assert_eq!(in_words(&memory, &reported("16384", "8kB", true)), "128MB");
        let time = ParameterKind::Duration { min: 0, max: u64::MAX };
        assert!(is_same(&time, "5min", &reported("300", "s", true)));
        assert_eq!(in_words(&time, &reported("300", "s", true)), "5min");
    }

    #[test]
    fn a_lowered_limit_goes_to_the_primary_first() {
        let lowered = wait_of(&limit(Some("50")), &reported("100", "", false)).unwrap();
        assert!(lowered.primary_first);
        assert!(lowered.in_force == "100");
        assert!(!wait_of(&limit(Some("200")), &reported("100", "", false)).unwrap().primary_first);
        assert_eq!(wait_of(&limit(Some("100")), &reported("100", "", true)), None);
    }

    #[test]
    fn what_was_taken_back_waits_only_while_it_is_in_force() {
        let back = wait_of(&limit(None), &reported("300", "", true)).unwrap();
        assert_eq!((back.value.as_str(), back.primary_first), ("100", true));
        assert_eq!(wait_of(&limit(None), &reported("100", "", true)), None);
        assert_eq!(wait_of(&limit(None), &reported("100", "", false)), None);
    }
}
