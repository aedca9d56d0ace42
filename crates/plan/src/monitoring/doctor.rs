//! Production readiness (`mainstay doctor`): runs every check on every object, and groups the
//! findings.

pub mod checks;
mod clusters;
pub mod facts;
mod installation;
#[cfg(test)]
mod tests;
mod upgrade;

pub(crate) use installation::format_names;

use checks::{CHECKS, Check, NO_HOST_FAILOVER, Test};
use facts::{DoctorFacts, Gap};
use mainstay_model::Time;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// How many objects a finding names.
pub const OBJECTS_SHOWN: usize = 20;
/// The ID and the name of the installation as an object.
pub const INSTALLATION: &str = "installation";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Open,
    /// The check could not be made.
    Unknown,
    /// A user has accepted the finding on this object.
    Accepted,
}

/// The objects on which one check has the same state.
#[derive(Debug)]
pub struct DoctorFinding {
    pub check: &'static Check,
    pub state: State,
    pub count: usize,
    /// The first [`OBJECTS_SHOWN`], by project and name.
    pub objects: Vec<Object>,
}

/// A cluster, project or host, or the installation, on which a check has found a problem.
#[derive(Debug)]
pub struct Object {
    pub id: String,
    pub name: String,
    pub project: Option<String>,
    pub gap: Gap,
    /// Who accepted the finding. [`examine`] leaves it `None`, and its caller loads it.
    pub acceptance: Option<Acceptance>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Acceptance {
    pub by: String,
    pub at: Time,
    pub reason: Option<String>,
}

/// Identifies the result of one check on one object.
pub fn acceptance_key(object: &str, code: &str) -> String {
    format!("{object}/{code}")
}

/// Runs all checks. Open findings come first and accepted ones last. `accepted` holds values of
/// [`acceptance_key`].
pub fn examine(facts: &DoctorFacts, accepted: &HashSet<String>) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    for check in CHECKS {
        let mut objects = failing_objects(check, facts);
        objects.sort_by(|a, b| (&a.project, &a.name).cmp(&(&b.project, &b.name)));
        let mut groups = [State::Open, State::Unknown, State::Accepted]
            .map(|state| DoctorFinding { check, state, count: 0, objects: vec![] });
        for object in objects {
            let [open, unknown, accepted_group] = &mut groups;
            let group = if accepted.contains(&acceptance_key(&object.id, check.code)) {
                accepted_group
            } else if object.gap.is_unknown {
                unknown
            } else {
                open
            };
            group.count += 1;
            if group.objects.len() < OBJECTS_SHOWN {
                group.objects.push(object);
            }
        }
        findings.extend(groups.into_iter().filter(|group| group.count > 0));
    }
    findings.sort_by_key(|finding| finding.state);
    findings
}

/// Whether the finding can be accepted for the object with this ID, which needs to have it.
/// `no_host_failover` can always be accepted: up to version 0.4.0 it was also reported on one
/// machine and for copies, and scripts accept it there.
pub fn is_acceptable(check: &Check, facts: &DoctorFacts, id: &str) -> bool {
    check.code == NO_HOST_FAILOVER
        || failing_objects(check, facts).iter().any(|object| object.id == id)
}

fn failing_objects(check: &Check, facts: &DoctorFacts) -> Vec<Object> {
    match check.test {
        Test::Cluster(test) => {
            let clusters = facts.clusters.iter();
            clusters
                .filter_map(|subject| {
                    Some(object(
                        test(subject)?,
                        subject.cluster.id.as_str(),
                        subject.cluster.name.as_str(),
                        Some(subject.project),
                    ))
                })
                .collect()
        }
        Test::Project(test) => facts
            .projects
            .iter()
            .filter_map(|subject| {
                Some(object(
                    test(subject)?,
                    &subject.id,
                    &subject.name,
                    Some(subject.name.as_str()),
                ))
            })
            .collect(),
        Test::Host(test) => facts
            .hosts
            .iter()
            .filter_map(|subject| Some(object(test(subject)?, &subject.id, &subject.name, None)))
            .collect(),
        Test::Installation(test) => facts
            .installation
            .iter()
            .filter_map(|subject| Some(object(test(subject)?, INSTALLATION, INSTALLATION, None)))
            .collect(),
    }
}

fn object(gap: Gap, id: &str, name: &str, project: Option<&str>) -> Object {
    Object {
        id: id.into(),
        name: name.into(),
        project: project.map(String::from),
        gap,
        acceptance: None,
    }
}
