//! Which indices of a search server are this cluster's. Their prefixes are free, and several
//! installations may share one server.
//!
//! The names are `PREFIX_TYPE_8.8.0_DATE` for exported records, `PREFIX-NAME-8.3.0_[DATE]` for
//! Operate and Tasklist, and `PREFIX-NAME_v8[-000001]` for Optimize.

use super::{OTHERS, RECORDS, USUAL_RECORDS, setting};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, error::sanitize};
use std::collections::BTreeSet;

const IF_FOREIGN: &str =
    "if that index belongs to another installation, list its indices in the setting other_indices";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Owner {
    Records,
    Application(&'static str),
}

/// Two lists of patterns, with commas.
pub(super) struct Selection {
    records: String,
    others: String,
}

impl Selection {
    pub fn of(node: &Node) -> Selection {
        let [records, others] = [RECORDS, OTHERS].map(|name| setting(node, name).replace(' ', ""));
        Selection { records, others }
    }

    /// As the search server takes it.
    pub fn records(&self) -> String {
        self.others
            .split(',')
            .filter(|other| !other.is_empty())
            .fold(self.records.clone(), |all, other| format!("{all},-{other}"))
    }

    /// An error if a backup of these applications and the records would lack some of `all`, or take
    /// another installation's.
    pub fn check(&self, all: &[String], applications: &[&str]) -> Result<()> {
        let refuse = |name: &str, why: String| {
            Err(Error::invalid(&format!("settings.{name}"), why).with_hint(IF_FOREIGN))
        };
        let own: Vec<&str> =
            all.iter().map(String::as_str).filter(|index| !selects(&self.others, index)).collect();
        for index in &own {
            match owner(index) {
                Some(Owner::Application(title))
                    if !applications.iter().any(|application| application.contains(title)) =>
                {
                    let why = format!(
                        "is missing, but the search server has indices of {title}, such as {}",
                        sanitize(index)
                    );
                    return refuse(
                        &format!("{}_url", title.to_lowercase()),
                        why + ", which the backup would lack",
                    );
                }
                Some(Owner::Records) if !selects(&self.records, index) => {
                    let why = format!(
                        "does not match {}, so the backup would lack these exported records",
                        sanitize(index)
                    );
                    return refuse(
                        RECORDS,
                        format!("{why}; set it to {}_*", sanitize(record_prefix(index))),
                    );
                }
                _ => {}
            }
        }
        for pattern in self.records.split(',').filter(|pattern| !pattern.starts_with('-')) {
            let mut found =
                own.iter().filter(|index| matches(pattern, index) && selects(&self.records, index));
            let Some(first) = found.next() else {
                // From 8.8 on, a cluster without Optimize needs no exported records.
                if pattern == USUAL_RECORDS {
                    continue;
                }
                let why = format!(
                    "{} matches no index; correct it, or remove the setting if no records are exported",
                    sanitize(pattern)
                );
                return Err(Error::invalid(&format!("settings.{RECORDS}"), why));
            };
            if let Some(other) = found.find(|index| record_prefix(index) != record_prefix(first)) {
                let why = format!(
                    "matches both {} and {}; name each prefix of this cluster as PREFIX_*",
                    sanitize(first),
                    sanitize(other)
                );
                return refuse(RECORDS, why);
            }
        }
        Ok(())
    }

    /// Patterns for what must go before a restore: the indices of the backup, and those that the
    /// cluster adds to them later.
    pub fn to_delete(&self, applications: &[&str], records: &[&str]) -> Result<BTreeSet<String>> {
        if let Some(index) = applications.iter().find(|index| selects(&self.others, index)) {
            return Err(Error::invalid(
                &format!("settings.{OTHERS}"),
                format!("matches {}, which is this cluster's own", sanitize(index)),
            ));
        }
        let usual = USUAL_RECORDS.replace('*', "_");
        let records = records
            .iter()
            .copied()
            .chain(Some(&*usual).filter(|index| selects(&self.records(), index)));
        let mut patterns: BTreeSet<_> = records
            .map(|index| {
                index.split_once('_').map_or(index.into(), |(prefix, _)| format!("{prefix}_*"))
            })
            .collect();
        // Optimize has an index for each process and each decision.
        for prefix in applications
            .iter()
            .filter_map(|index| Some(index.split_once("-process-definition_v")?.0))
        {
            patterns.extend(
                ["process", "decision"].map(|kind| format!("{prefix}-{kind}-instance-*_v*")),
            );
        }
        for index in applications {
            if !patterns.iter().any(|pattern| matches(pattern, index)) {
                patterns.insert(
                    index
                        .rsplit_once('_')
                        .map_or(index.to_string(), |(stem, _)| format!("{stem}_*")),
                );
            }
        }
        Ok(patterns)
    }
}

/// The exporter allows no `_` in it.
fn record_prefix(index: &str) -> &str {
    index.split('_').next().unwrap_or(index)
}

fn owner(index: &str) -> Option<Owner> {
    let is_number = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    let has_word = |word: &str| format!("-{index}").contains(&format!("-{word}-"));
    let has_index =
        |name: &str| index.split_once(name).is_some_and(|(_, version)| is_number(version));
    let parts: Vec<_> = index.split('_').collect();
    let is_dated = parts
        .windows(2)
        .skip(2)
        .any(|two| two.iter().all(|part| is_number(part)) && two[0].matches('.').count() == 2);
    let is_like_optimize = index
        .rsplit_once("_v")
        .is_some_and(|(_, version)| is_number(version) && !version.contains('.'));
    Some(match () {
        () if index.starts_with('.') => return None,
        () if is_dated
            || parts.len() > 1
                && ["zeebe", "zeebe-record"].iter().any(|usual| parts[0].ends_with(usual)) =>
        {
            Owner::Records
        }
        () if has_index("-process-definition_v") || has_index("-single-process-report_v") => {
            Owner::Application("Optimize")
        }
        () if !is_like_optimize && (has_index("-list-view-") || has_word("operate")) => {
            Owner::Application("Operate")
        }
        () if !is_like_optimize && (has_index("-task-variable-") || has_word("tasklist")) => {
            Owner::Application("Tasklist")
        }
        () if has_word("optimize") => Owner::Application("Optimize"),
        () => return None,
    })
}

/// A pattern with a leading `-` takes back what those before it have selected.
fn selects(patterns: &str, index: &str) -> bool {
    patterns.split(',').fold(false, |selected, pattern| match pattern.strip_prefix('-') {
        Some(excluded) => selected && !matches(excluded, index),
        None => selected || matches(pattern, index),
    })
}

fn matches(pattern: &str, index: &str) -> bool {
    let Some((most, last)) = pattern.rsplit_once('*') else { return pattern == index };
    let mut parts = most.split('*');
    let inside = parts.next().and_then(|first| index.strip_prefix(first)?.strip_suffix(last));
    inside
        .and_then(|inside| parts.try_fold(inside, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn selection(records: &str, others: &str) -> Selection {
        Selection { records: records.into(), others: others.into() }
    }

    /// The setting that is refused.
    fn refused(records: &str, others: &str, all: &[&str], applications: &[&str]) -> Option<String> {
        let all: Vec<_> = all.iter().map(ToString::to_string).collect();
        selection(records, others)
            .check(&all, applications)
            .err()
            .map(|e| e.field.unwrap().replace("settings.", ""))
    }

    #[test]
    fn a_forgotten_setting_is_noticed_with_any_prefix() {
        for (index, missing) in [
            ("operate-list-view-8.3.0_", "operate_url"),
            ("custom-list-view-8.3.0_2025-06-03", "operate_url"),
            ("a_b-operate-incident-8.3.1_2025-06-03", "operate_url"),
            ("custom-task-variable-8.3.0_", "tasklist_url"),
            ("custom-optimize-metadata_v3", "optimize_url"),
            ("reports-process-definition_v6", "optimize_url"),
            ("optimize-process-instance-operate-crane_v8", "optimize_url"),
            ("custom-zeebe_job_8.8.0_2025-06-03", RECORDS),
            ("optimize-feed_process-instance_8.5.12_2025-06-03_10", RECORDS),
        ] {
            assert_eq!(
                refused(USUAL_RECORDS, "", &[index], &[]).as_deref(),
                Some(missing),
                "{index}"
            );
            assert_eq!(
                refused(USUAL_RECORDS, &format!("x*,{}*", &index[..3]), &[index], &[]),
                None,
                "{index}"
            );
        }
        let foreign = [
            "products_v2",
            "security-auditlog-2025.06.03",
            "top_queries-2025.06.03-1",
            ".operate-x",
            "cooperate-1",
        ];
        assert_eq!(refused(USUAL_RECORDS, "", &foreign, &[]), None);
    }

    #[test]
    fn a_pattern_of_records_matches_one_prefix() {
        let all = [
            "acme_job_8.8.0_2025-06-03",
            "acme-test_job_8.8.0_2025-06-03",
            "acme-operate-list-view-8.3.0_",
        ];
        for (records, others, is_good) in [
            ("acme_*", "acme-test_*", true),
            ("acme_*,acme-test_*", "", true),
            ("acme_*", "", false),
            ("acme*", "acme-test_*", false),
            ("acme_*,amce_*", "acme-test_*", false),
        ] {
            assert_eq!(
                refused(records, others, &all, &["Operate and Tasklist"]).is_none(),
                is_good,
                "{records} without {others}"
            );
        }
    }

    #[test]
    fn a_restore_deletes_later_indices_of_this_cluster_and_no_others() {
        let applications = [
            "acme-operate-list-view-8.3.0_",
            "acme-o-process-definition_v6",
            "acme-o-process-instance-a_b_v8",
        ];
        let patterns = selection("acme_*", "")
            .to_delete(&applications, &["acme_job_8.8.0_2025-06-03"])
            .unwrap();
        let is_deleted = |index: &&str| patterns.iter().any(|pattern| matches(pattern, index));
        let later = [
            "acme-operate-list-view-8.3.0_2025-07-01",
            "acme-o-process-instance-new_v8",
            "acme_timer_8.8.1_2025-07-01",
        ];
        assert!(applications.iter().chain(&later).all(is_deleted), "{patterns:?}");
        let others = [
            "acme-test-operate-list-view-8.3.0_",
            "acme-o-2-process-instance-a_v8",
            "acme2_job_8.8.0_1",
            "zeebe-record_a",
            "acme",
        ];
        assert!(!others.iter().any(is_deleted), "{patterns:?}");
        assert!(selection("acme_*", "acme-*").to_delete(&applications, &[]).is_err());
        assert_eq!(
            selection(USUAL_RECORDS, "").to_delete(&[], &[]).unwrap(),
            ["zeebe-record_*".to_string()].into()
        );
        assert!(selection(USUAL_RECORDS, "zeebe*").to_delete(&[], &[]).unwrap().is_empty());
    }

    #[test]
    fn patterns_match_as_they_are_defined() {
        fn by_definition(pattern: &[char], index: &[char]) -> bool {
            match pattern {
                [] => index.is_empty(),
                ['*', rest @ ..] => (0..=index.len()).any(|at| by_definition(rest, &index[at..])),
                [first, rest @ ..] => {
                    index.first() == Some(first) && by_definition(rest, &index[1..])
                }
            }
        }
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        let mut word = |of: &[char]| {
            (0..random.random_range(0..7))
                .map(|_| of[random.random_range(0..of.len())])
                .collect::<Vec<_>>()
        };
        for _ in 0..20_000 {
            let pattern = word(&['a', 'é', '*']);
            let index = word(&['a', 'é']);
            let found = matches(&String::from_iter(&pattern), &String::from_iter(&index));
            assert_eq!(found, by_definition(&pattern, &index), "{pattern:?} {index:?}");
        }
    }
}
