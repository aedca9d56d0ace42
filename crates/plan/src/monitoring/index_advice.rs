//! Combines what each node says about its indexes. Every node counts only its own uses.

use mainstay_model::query_analysis::{IndexAdvice, IndexFinding, IndexProblem};

/// A weekly job may not have run in a shorter time.
const MIN_RELIABLE_SECONDS: u64 = 7 * 86_400;

fn is_same(a: &IndexFinding, b: &IndexFinding) -> bool {
    (a.problem, &a.database, &a.table, &a.index) == (b.problem, &b.database, &b.table, &b.index)
}

/// Merges the advice of all nodes into that of the cluster. `left_out` has a warning for each node
/// that is not among `nodes`. An index is unused only if every node of the cluster says so. A
/// duplicate needs the agreement of all `nodes` too: a replica that is behind may still have an
/// index that was dropped, and so report the remaining one.
pub fn combine(nodes: &[IndexAdvice], left_out: Vec<String>) -> IndexAdvice {
    let uses_are_known = left_out.is_empty() && nodes.iter().all(|node| node.uses_are_known);
    let is_everywhere = |finding: &IndexFinding| {
        nodes.iter().all(|node| node.findings.iter().any(|other| is_same(finding, other)))
    };
    let mut findings: Vec<IndexFinding> = vec![];
    for finding in nodes.iter().flat_map(|node| &node.findings) {
        // A problem that this version does not know gets the strictest rule.
        let is_certain = match finding.problem.known().unwrap_or(IndexProblem::Unused) {
            IndexProblem::Unused => uses_are_known && is_everywhere(finding),
            IndexProblem::Duplicate => is_everywhere(finding),
            IndexProblem::Scanned | IndexProblem::Invalid => true,
        };
        if !is_certain {
            continue;
        }
        match findings.iter_mut().find(|existing| is_same(existing, finding)) {
            Some(existing) => {
                existing.rows_read = existing.rows_read.zip(finding.rows_read).map(|(a, b)| a + b);
                existing.counted_seconds = existing.counted_seconds.min(finding.counted_seconds);
            }
            None => findings.push(finding.clone()),
        }
    }
    findings.sort_by_key(|finding| (finding.problem, std::cmp::Reverse(finding.size_bytes)));
    let mut warnings = left_out;
    for warning in nodes.iter().flat_map(|node| &node.warnings) {
        if !warnings.contains(warning) {
            warnings.push(warning.clone());
        }
    }
    if !uses_are_known {
        warnings.push(
            "no index is listed as unused, because the uses on some nodes are unknown".into(),
        );
    }
    let is_counted_briefly = |finding: &IndexFinding| {
        finding.problem == IndexProblem::Unused
            && finding.counted_seconds < Some(MIN_RELIABLE_SECONDS)
    };
    if findings.iter().any(is_counted_briefly) {
        warnings.push(
            "some uses were counted for less than 7 days; a weekly or monthly job may need an index that is listed as unused"
                .into(),
        );
    }
    let statistics = nodes.iter().flat_map(|node| node.statistics.clone()).collect();
    IndexAdvice { findings, statistics, uses_are_known, warnings }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(findings: &[(IndexProblem, &str)], counted_seconds: u64) -> IndexAdvice {
        let finding = |(problem, index): &(IndexProblem, &str)| IndexFinding {
            problem: (*problem).into(),
            database: "shop".into(),
            table: "orders".into(),
            index: Some(index.to_string()),
            size_bytes: None,
            covered_by: None,
            rows_read: Some(10),
            queries: vec![],
            counted_seconds: Some(counted_seconds),
            statement: None,
        };
        IndexAdvice {
            findings: findings.iter().map(finding).collect(),
            uses_are_known: true,
            ..IndexAdvice::default()
        }
    }

    fn names(advice: &IndexAdvice) -> Vec<&str> {
        advice.findings.iter().filter_map(|finding| finding.index.as_deref()).collect()
    }

    #[test]
    fn an_index_is_unused_only_if_no_node_may_have_used_it() {
        use IndexProblem::{Duplicate, Scanned, Unused};
        let primary = node(&[(Unused, "idle"), (Unused, "read"), (Duplicate, "twin")], 900_000);
        let replica = node(&[(Unused, "idle"), (Duplicate, "twin"), (Scanned, "large")], 60);

        let both = combine(&[primary.clone(), replica.clone()], vec![]);
        assert_eq!(names(&both), ["large", "twin", "idle"]);
        assert_eq!((both.findings[2].counted_seconds, both.warnings.len()), (Some(60), 1));

        let silent = combine(std::slice::from_ref(&primary), vec!["shop-2 is left out".into()]);
        assert_eq!((names(&silent), silent.uses_are_known), (vec!["twin"], false));
        assert_eq!(silent.warnings.len(), 2);

        let uncounted =
            combine(&[primary, IndexAdvice { uses_are_known: false, ..replica }], vec![]);
        assert_eq!(names(&uncounted), ["large", "twin"]);
    }

    #[test]
    fn a_duplicate_that_only_a_replica_sees_is_not_listed() {
        let replica = node(&[(IndexProblem::Duplicate, "twin")], 60);
        assert!(combine(&[node(&[], 60), replica], vec![]).findings.is_empty());
    }
}
