//! Decides which settings an imported topic gets.

use std::collections::{BTreeMap, BTreeSet};

/// The message size limit during the copy. It is a little less than the largest request that a
/// broker accepts.
pub(super) const MAX_MESSAGE_BYTES: &str = "100000000";
const UNLIMITED_MS: &str = "9223372036854775807";
/// Redpanda has -1 for no limit in these settings, which Kafka refuses.
const WITHOUT_MINUS_ONE: [&str; 2] = ["delete.retention.ms", "segment.ms"];
/// This time replaces such a -1. [`UNLIMITED_MS`] would overflow when Kafka adds it to the current
/// time, and tombstones would be deleted at once.
const CENTURY_MS: &str = "3153600000000";

/// With these settings, a topic accepts every message with its timestamp, and keeps it until it is
/// compared.
pub(super) const DURING_COPY: [(&str, &str); 7] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("max.message.bytes", MAX_MESSAGE_BYTES),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", UNLIMITED_MS),
    ("message.timestamp.after.max.ms", UNLIMITED_MS),
];

/// These settings decide which messages a topic keeps or accepts, so they are copied even if the
/// topic inherits them from its brokers.
const INHERITED: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

#[derive(Default)]
pub(super) struct TopicSettings {
    /// All effective settings.
    pub values: BTreeMap<String, String>,
    /// The names of the settings that the topic overrides.
    pub overridden: BTreeSet<String>,
}

/// Whether a setting can be copied. Those of tiered storage and of throttled replicas refer to the
/// brokers of the source.
fn is_portable(name: &str) -> bool {
    !(name.starts_with("remote.")
        || name.starts_with("local.retention.")
        || name.ends_with(".throttled.replicas"))
}

impl TopicSettings {
    /// Returns the settings that a topic must override to behave like this one, if its effective
    /// settings are `target`.
    pub fn needed_overrides(&self, target: &TopicSettings) -> BTreeMap<String, String> {
        let mut needed = self.values.clone();
        for (name, value) in &mut needed {
            if value == "-1" && WITHOUT_MINUS_ONE.contains(&name.as_str()) {
                *value = CENTURY_MS.into();
            }
        }
        needed.retain(|name, value| {
            let Some(current) = target.values.get(name) else { return false };
            // Kafka's default is only 12 bytes above the cluster's, which is not worth an override.
            let is_near = name == "max.message.bytes" && value == "1048588" && current == "1048576";
            let differs = *current != *value && !is_near;
            let must_keep_inherited = INHERITED.contains(&name.as_str()) && differs;
            is_portable(name) && (self.overridden.contains(name) || must_keep_inherited)
        });
        needed
    }

    /// Returns the name of a setting whose effective value in `target` is not the needed one.
    pub fn first_difference(&self, target: &TopicSettings) -> Option<String> {
        let mut needed = self.needed_overrides(target).into_iter();
        needed.find(|(name, value)| target.values.get(name) != Some(value)).map(|(name, _)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(values: &[(&str, &str)], overridden: &[&str]) -> TopicSettings {
        TopicSettings {
            values: values
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
            overridden: overridden.iter().map(|name| name.to_string()).collect(),
        }
    }

    #[test]
    fn own_settings_and_a_different_retention_are_copied() {
        let source = [
            ("cleanup.policy", "delete"),
            ("flush.messages", "9"),
            ("max.message.bytes", "1048588"),
            ("remote.storage.enable", "true"),
            ("retention.ms", "-1"),
            ("segment.ms", "5"),
            ("vendor.tier", "hot"),
        ];
        let source = settings(&source, &["remote.storage.enable", "segment.ms", "vendor.tier"]);
        let target = [
            ("cleanup.policy", "delete"),
            ("flush.messages", "1"),
            ("max.message.bytes", "1048576"),
            ("remote.storage.enable", "false"),
            ("retention.ms", "7"),
            ("segment.ms", "5"),
        ];
        let mut target = settings(&target, &[]);
        let needed = source.needed_overrides(&target);
        assert_eq!(needed, settings(&[("retention.ms", "-1"), ("segment.ms", "5")], &[]).values);
        assert_eq!(source.first_difference(&target).as_deref(), Some("retention.ms"));
        target.values.extend(needed);
        assert_eq!(source.first_difference(&target), None);
    }

    #[test]
    fn no_limit_of_redpanda_becomes_a_long_time() {
        let source =
            [("delete.retention.ms", "-1"), ("retention.bytes", "-1"), ("segment.ms", "-1")];
        let source = settings(&source, &["retention.bytes", "segment.ms"]);
        let defaults = [
            ("delete.retention.ms", "86400000"),
            ("retention.bytes", "-1"),
            ("segment.ms", "604800000"),
        ];
        let mut target = settings(&defaults, &[]);
        let expected = [
            ("delete.retention.ms", CENTURY_MS),
            ("retention.bytes", "-1"),
            ("segment.ms", CENTURY_MS),
        ];
        let needed = source.needed_overrides(&target);
        assert_eq!(needed, settings(&expected, &[]).values);
        target.values.extend(needed);
        assert_eq!(source.first_difference(&target), None);
    }
}
