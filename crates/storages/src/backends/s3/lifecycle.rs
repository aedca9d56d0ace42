//! Checks whether a bucket's lifecycle rules would delete or archive backups. There are two
//! formats: Amazon's, which most servers use, and Google's. A rule that is not understood is
//! reported as unknown, never as harmless.

use super::xml::text;
use mainstay_model::error::sanitize;
use roxmltree::Node;

/// The effect of a bucket's lifecycle rules on the objects below a prefix, with one description for
/// each rule.
#[derive(Debug, Default, PartialEq)]
pub struct Rules {
    pub harmful: Vec<String>,
    pub unknown: Vec<String>,
    /// Whether a rule deletes the noncurrent versions of all objects below the prefix.
    pub expires_versions: bool,
}

/// What a rule would do to backups.
enum Verdict {
    Harmless,
    /// The rule would delete or archive backups, in the way described.
    Harmful(String),
    /// The rule is not understood, for this reason.
    Unknown(String),
}

impl Rules {
    pub fn read(root: Node, prefix: &str) -> Rules {
        let mut rules = Rules::default();
        if root.tag_name().name() != "LifecycleConfiguration" {
            rules.unknown.push("the server's answer is not a list of rules".into());
        }
        for (index, node) in elements(root).enumerate() {
            let verdict = match node.tag_name().name() {
                "Rule" => evaluate_rule(node, prefix),
                // MinIO stores here when the rules were last changed.
                "ExpiryUpdatedAt" => Verdict::Harmless,
                other => Verdict::Unknown(format!("\"{}\" is unknown", sanitize(other))),
            };
            rules.expires_versions |= expires_versions(node, prefix);
            let name = Some(text(node, "ID"))
                .filter(|id| !id.is_empty())
                .map_or(format!("rule {}", index + 1), |id| format!("\"{}\"", sanitize(&id)));
            match verdict {
                Verdict::Harmless => {}
                Verdict::Harmful(effect) => rules.harmful.push(format!("{name} ({effect})")),
                Verdict::Unknown(reason) => rules.unknown.push(format!("{name} ({reason})")),
            }
        }
        rules
    }
}

fn elements<'a, 'i>(node: Node<'a, 'i>) -> impl Iterator<Item = Node<'a, 'i>> {
    node.children().filter(Node::is_element)
}

fn child<'a, 'i>(node: Node<'a, 'i>, name: &str) -> Option<Node<'a, 'i>> {
    elements(node).find(|n| n.tag_name().name() == name)
}

/// Evaluates one rule. Only Google's format has an `Action` element.
fn evaluate_rule(rule: Node, prefix: &str) -> Verdict {
    let status = text(rule, "Status");
    match (child(rule, "Action"), status.as_str()) {
        (_, "Disabled") => Verdict::Harmless,
        (Some(action), _) => evaluate_google_rule(rule, action, prefix),
        (None, "Enabled") => evaluate_amazon_rule(rule, prefix),
        (None, "") => Verdict::Unknown("it has no status and no action".into()),
        (None, other) => Verdict::Unknown(format!("its status is \"{}\"", sanitize(other))),
    }
}

/// Whether the rule, in either format, deletes the noncurrent versions of all objects below
/// `prefix`.
fn expires_versions(rule: Node, prefix: &str) -> bool {
    let has = |names: &[&str]| rule.descendants().any(|n| names.contains(&n.tag_name().name()));
    let filters =
        rule.descendants().filter(|n| matches!(n.tag_name().name(), "Prefix" | "MatchesPrefix"));
    let mut prefixes = filters.map(|n| n.text().unwrap_or_default().trim()).peekable();
    let covers =
        prefixes.peek().is_none() || prefixes.any(|rule_prefix| prefix.starts_with(rule_prefix));
    // Most objects have one version only, so a rule that keeps some old versions frees nothing.
    let keeps_some =
        has(&["Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "NewerNoncurrentVersions"]);
    let is_noncurrent = child(rule, "Condition")
        .is_some_and(|condition| text(condition, "IsLive") == "false")
        || has(&["DaysSinceNoncurrentTime"]);
    let deletes = has(&["NoncurrentVersionExpiration"]) || has(&["Delete"]) && is_noncurrent;
    text(rule, "Status") != "Disabled" && covers && !keeps_some && deletes
}

/// Whether a rule for `rule_prefix` applies to any object below `prefix`.
fn overlaps(rule_prefix: &str, prefix: &str) -> bool {
    prefix.starts_with(rule_prefix) || rule_prefix.starts_with(prefix)
}

/// Returns the first harmful verdict, or else the first unknown one.
fn worst_verdict(verdicts: impl Iterator<Item = Verdict>) -> Verdict {
    let mut unknown = None;
    for verdict in verdicts {
        match verdict {
            Verdict::Harmless => {}
            Verdict::Harmful(effect) => return Verdict::Harmful(effect),
            Verdict::Unknown(reason) => unknown = unknown.or(Some(reason)),
        }
    }
    unknown.map_or(Verdict::Harmless, Verdict::Unknown)
}

fn evaluate_amazon_rule(rule: Node, prefix: &str) -> Verdict {
    let find = |name: &str| rule.descendants().find(|n| n.tag_name().name() == name);
    let rule_prefix = find("Prefix").and_then(|n| n.text()).unwrap_or_default();
    // A rule with a tag filter never matches, as Mainstay's objects have no tags.
    if find("Tag").is_some() || !overlaps(rule_prefix, prefix) {
        return Verdict::Harmless;
    }
    let evaluate_action = |node: Node| match node.tag_name().name() {
        "ID" | "Status" | "Filter" | "Prefix" => Verdict::Harmless,
        // These affect only deleted objects and unfinished uploads.
        "NoncurrentVersionExpiration"
        | "AbortIncompleteMultipartUpload"
        | "DelMarkerExpiration" => Verdict::Harmless,
        "Expiration" => evaluate_expiration(node),
        "Transition" => evaluate_transition(node, "objects"),
        // Noncurrent versions must stay readable, as deleted backups are recovered from them.
        "NoncurrentVersionTransition" => evaluate_transition(node, "old versions"),
        other => Verdict::Unknown(format!("\"{}\" is unknown", sanitize(other))),
    };
    match worst_verdict(elements(rule).map(evaluate_action)) {
        Verdict::Harmful(effect) => {
            Verdict::Harmful(format!("prefix \"{}\", {effect}", sanitize(rule_prefix)))
        }
        other => other,
    }
}

/// A transition to an archive tier is harmful: an object there cannot be read until it was
/// restored, which takes hours.
fn evaluate_transition(node: Node, subject: &str) -> Verdict {
    match text(node, "StorageClass").as_str() {
        class @ ("GLACIER" | "DEEP_ARCHIVE") => {
            Verdict::Harmful(format!("archives {subject} to {class}"))
        }
        "STANDARD_IA" | "ONEZONE_IA" | "GLACIER_IR" => Verdict::Harmless,
        "INTELLIGENT_TIERING" => Verdict::Unknown(format!(
            "it moves {subject} to INTELLIGENT_TIERING, whose archive tiers must be off"
        )),
        other => Verdict::Unknown(format!("it moves {subject} to \"{}\"", sanitize(other))),
    }
}

fn evaluate_expiration(node: Node) -> Verdict {
    match (text(node, "Days"), text(node, "Date"), text(node, "ExpiredObjectDeleteMarker")) {
        (days, _, _) if !days.is_empty() => {
            Verdict::Harmful(format!("deletes after {} days", sanitize(&days)))
        }
        (_, date, _) if !date.is_empty() => {
            Verdict::Harmful(format!("deletes from {} on", sanitize(&date)))
        }
        // This removes only expired delete markers.
        (_, _, delete_marker) if !delete_marker.is_empty() => Verdict::Harmless,
        _ => Verdict::Unknown("it has no time for the deletion".into()),
    }
}

fn evaluate_google_rule(rule: Node, action: Node, prefix: &str) -> Verdict {
    // Each condition's name with its value. A condition with several values is listed for each.
    let conditions: Vec<(&str, String)> = child(rule, "Condition")
        .into_iter()
        .flat_map(elements)
        .flat_map(|condition| {
            condition.descendants().filter(Node::is_text).map(move |node| {
                (condition.tag_name().name(), node.text().unwrap_or_default().trim().to_owned())
            })
        })
        .filter(|(_, value)| !value.is_empty())
        .collect();
    let rule_prefixes: Vec<&str> = conditions
        .iter()
        .filter(|(name, _)| *name == "MatchesPrefix")
        .map(|(_, value)| value.as_str())
        .collect();
    if !rule_prefixes.is_empty()
        && !rule_prefixes.iter().any(|rule_prefix| overlaps(rule_prefix, prefix))
    {
        return Verdict::Harmless;
    }
    let evaluate_action = |node: Node| match node.tag_name().name() {
        "Delete" => evaluate_google_delete(&conditions),
        // All of Google's storage classes can be read at once, and an unfinished upload is not a
        // backup.
        "SetStorageClass" | "AbortIncompleteMultipartUpload" => Verdict::Harmless,
        other => Verdict::Unknown(format!("its action \"{}\" is unknown", sanitize(other))),
    };
    match elements(action).next() {
        Some(_) => worst_verdict(elements(action).map(evaluate_action)),
        None => Verdict::Unknown("its action is empty".into()),
    }
}

/// Evaluates a `Delete` action. All conditions must hold, so one that never holds for a backup
/// makes the rule harmless.
fn evaluate_google_delete(conditions: &[(&str, String)]) -> Verdict {
    let excludes_backups = |(name, value): &(&str, String)| match *name {
        "IsLive" => value == "false",
        "NumNewerVersions" | "NumberOfNewerVersions" => value != "0",
        "DaysSinceNoncurrentTime"
        | "NoncurrentTimeBefore"
        | "DaysSinceCustomTime"
        | "CustomTimeBefore" => true,
        _ => false,
    };
    if conditions.iter().any(excludes_backups) {
        return Verdict::Harmless;
    }
    let value =
        |name: &str| conditions.iter().find(|(n, _)| *n == name).map(|(_, value)| sanitize(value));
    Verdict::Harmful(match (value("Age"), value("CreatedBefore")) {
        (Some(days), _) => format!("deletes after {days} days"),
        (None, Some(date)) => format!("deletes everything older than {date}"),
        (None, None) => "deletes objects".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backends::s3::xml::parse;

    fn read(rules: &str) -> Rules {
        let text = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        parse(text.as_bytes(), |root| Rules::read(root, "backups/")).unwrap()
    }

    fn amazon_rule(id: &str, status: &str, prefix: &str, action: &str) -> String {
        format!(
            "<Rule><ID>{id}</ID><Status>{status}</Status><Filter><Prefix>{prefix}</Prefix></Filter>{action}</Rule>"
        )
    }

    fn google_rule(action: &str, conditions: &str) -> String {
        format!("<Rule><Action>{action}</Action><Condition>{conditions}</Condition></Rule>")
    }

    #[test]
    fn only_rules_that_reach_the_prefix_are_named() {
        let rule = amazon_rule;
        let expire = "<Expiration><Days>30</Days></Expiration>";
        let text = [
            rule("all", "Enabled", "", expire),
            rule("ours", "Enabled", "backups/", "<Expiration><Date>2027-01-01T00:00:00Z</Date></Expiration>"),
            rule("inside", "Enabled", "backups/prj_1/", "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>"),
            rule("off", "Disabled", "", expire),
            rule("other", "Enabled", "logs/", expire),
            rule("old", "Enabled", "", "<NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration>"),
            rule("marks", "Enabled", "", "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"),
            rule(
                "uploads",
                "Enabled",
                "",
                "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>",
            ),
        ]
        .concat();
        let Rules { harmful, unknown, .. } = read(&text);
        assert_eq!((harmful.len(), unknown.len()), (3, 0), "{harmful:?} {unknown:?}");
        assert!(harmful[0].contains("\"all\""), "{harmful:?}");
        assert!(harmful[0].contains("after 30 days"), "{harmful:?}");
        assert!(harmful[1].contains("from 2027-01-01T00:00:00Z on"), "{harmful:?}");
        assert!(harmful[2].contains("GLACIER"), "{harmful:?}");
    }

    #[test]
    fn old_versions_expire_only_by_a_rule_for_all_of_them() {
        let rule = |status, prefix, more| {
            let action = format!(
                "<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays>{more}</NoncurrentVersionExpiration>"
            );
            read(&amazon_rule("old", status, prefix, &action)).expires_versions
        };
        assert!(rule("Enabled", "", ""));
        assert!(rule("Enabled", "backups/", ""));
        assert!(!rule("Disabled", "", ""));
        assert!(!rule("Enabled", "logs/", ""));
        assert!(!rule("Enabled", "backups/prj_1/", ""));
        assert!(!rule("Enabled", "", "<NewerNoncurrentVersions>2</NewerNoncurrentVersions>"));
    }

    #[test]
    fn old_versions_must_stay_readable() {
        for (class, expected) in [
            ("GLACIER", (1, 0)),
            ("DEEP_ARCHIVE", (1, 0)),
            ("INTELLIGENT_TIERING", (0, 1)),
            ("ColdArchive", (0, 1)),
            ("GLACIER_IR", (0, 0)),
            ("STANDARD_IA", (0, 0)),
        ] {
            let action = format!(
                "<NoncurrentVersionTransition><StorageClass>{class}</StorageClass></NoncurrentVersionTransition>"
            );
            let rules = read(&amazon_rule("old", "Enabled", "", &action));
            assert_eq!((rules.harmful.len(), rules.unknown.len()), expected, "{class}: {rules:?}");
            assert_eq!(read(&amazon_rule("old", "Enabled", "logs/", &action)), Rules::default());
        }
    }

    #[test]
    fn googles_rules_are_known_too() {
        for (conditions, effect) in [
            ("<Age>30</Age>", "deletes after 30 days"),
            (
                "<CreatedBefore>2027-01-01</CreatedBefore>",
                "deletes everything older than 2027-01-01",
            ),
            (
                "<Age>7</Age><MatchesPrefix>logs/</MatchesPrefix><MatchesPrefix>backups/</MatchesPrefix>",
                "deletes after 7 days",
            ),
            ("<Age>7</Age><IsLive>true</IsLive>", "deletes after 7 days"),
            ("", "deletes objects"),
        ] {
            let rules = read(&google_rule("<Delete/>", conditions));
            assert_eq!(
                rules,
                Rules { harmful: vec![format!("rule 1 ({effect})")], ..Rules::default() },
                "{conditions}"
            );
        }
        for (action, conditions) in [
            ("<Delete/>", "<Age>30</Age><MatchesPrefix>logs/</MatchesPrefix>"),
            ("<Delete/>", "<Age>30</Age><IsLive>false</IsLive>"),
            ("<Delete/>", "<NumNewerVersions>3</NumNewerVersions>"),
            ("<SetStorageClass>ARCHIVE</SetStorageClass>", "<Age>30</Age>"),
            ("<AbortIncompleteMultipartUpload/>", "<Age>1</Age>"),
        ] {
            let expires_versions = conditions.contains("IsLive");
            assert_eq!(
                read(&google_rule(action, conditions)),
                Rules { expires_versions, ..Rules::default() },
                "{action} {conditions}"
            );
        }
    }

    #[test]
    fn what_is_not_understood_is_never_harmless() {
        for unclear in [
            "<Rule><ID>x</ID><Expire>30</Expire></Rule>".to_owned(),
            amazon_rule("x", "Sometimes", "", "<Expiration><Days>30</Days></Expiration>"),
            amazon_rule(
                "x",
                "Enabled",
                "",
                "<AllVersionsExpiration><Days>3</Days></AllVersionsExpiration>",
            ),
            amazon_rule("x", "Enabled", "", "<Expiration><Weeks>3</Weeks></Expiration>"),
            amazon_rule(
                "x",
                "Enabled",
                "",
                "<Transition><StorageClass>ColdArchive</StorageClass></Transition>",
            ),
            amazon_rule(
                "x",
                "Enabled",
                "",
                "<Transition><StorageClass>INTELLIGENT_TIERING</StorageClass></Transition>",
            ),
            google_rule("<Shred/>", "<Age>30</Age>"),
            google_rule("", "<Age>30</Age>"),
            "<rules>3</rules>".to_owned(),
        ] {
            let rules = read(&unclear);
            assert_eq!((rules.harmful.len(), rules.unknown.len()), (0, 1), "{unclear}: {rules:?}");
        }
        let page = parse(b"<html><body/></html>", |root| Rules::read(root, "")).unwrap();
        assert!(!page.unknown.is_empty());
        assert_eq!(
            read("<ExpiryUpdatedAt>2026-01-01T00:00:00Z</ExpiryUpdatedAt>"),
            Rules::default()
        );
    }
}
