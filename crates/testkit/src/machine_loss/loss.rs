//! Loses the machine, recovers it, and compares the result with the promises and the rehearsal.
//!
//! A cluster's *promise* is the off-site restore point that its status shows. To *settle* is to
//! wait until all data that is due has reached the off-site storages.

use super::{Attempt, Report, Status, Walk, model::Cluster};
use crate::now;
use mainstay_model::Time;
use rand::RngExt;

impl Walk<'_> {
    /// Returns the correct recovery options, with the newest kit.
    pub(super) fn right_attempt(&self) -> Attempt {
        Attempt { kit: self.kits - 1, keeps_groups: self.has_group, ..Attempt::default() }
    }

    /// Loses and recovers the machine. After a sudden loss, only the data that the status has
    /// promised must be restored. Returns whether the walk can continue.
    pub(super) fn lose_machine(&mut self, is_sudden: bool) -> bool {
        if !is_sudden {
            self.settle();
        }
        let promised = self.site.status();
        eprintln!("{} the machine is lost, suddenly: {is_sudden}; {promised:?}", now());
        let attempt = self.right_attempt();
        let early_rehearsal = (!is_sudden).then(|| self.site.rehearse(&attempt));
        self.site.destroy_machine();
        self.end_outage();
        let rehearsal = early_rehearsal.unwrap_or_else(|| self.site.rehearse(&attempt));
        eprintln!("  rehearsal: {rehearsal:?}");
        if self.chance(0.4) {
            self.attempt_wrongly(&promised);
        }
        let mut report = self.site.recover(&attempt);
        eprintln!("{} recovery: {report:?}", now());
        self.check_report(&report, &promised);
        self.check_rehearsal(&rehearsal, &report);
        if report.error.is_some() {
            return false;
        }
        if !report.is_success {
            let allow_data_loss = report.failed.into_keys().collect();
            self.site.destroy_machine();
            report = self.site.recover(&Attempt { allow_data_loss, ..attempt });
            eprintln!("{} recovery that allows the loss: {report:?}", now());
            assert!(report.is_success, "the user has allowed the loss, and the recovery fails");
            self.check_report(&report, &promised);
        }
        self.site.start();
        self.check_clusters(&report, &promised, is_sudden);
        // The walk has no steps for a cluster without data, or for a project that may be missing.
        let all_clusters_have_data = report.restored.len() == self.site.status().len();
        let second_project_may_be_missing = self.has_second_project
            && self.clusters.iter().all(|cluster| cluster.target.project == "default");
        all_clusters_have_data && !second_project_may_be_missing
    }

    /// Tries a recovery with an old kit or an earlier time. An old kit must fail or give the right
    /// result, and neither mistake may spoil the next attempt.
    fn attempt_wrongly(&mut self, promised: &[Status]) {
        let mut attempt = self.right_attempt();
        if self.kits > 1 && self.chance(0.7) {
            attempt.kit = self.rng.random_range(0..attempt.kit);
        } else {
            attempt.until = self.earlier_time();
        }
        let report = self.site.recover(&attempt);
        eprintln!("{} wrong attempt {attempt:?}: {report:?}", now());
        if report.is_success && attempt.until.is_none() {
            self.check_report(&report, promised);
        }
        self.site.destroy_machine();
    }

    /// Asserts that the exit code agrees with the report, and that each cluster with a promise was
    /// restored to a time that includes its last promised row.
    fn check_report(&self, report: &Report, promised: &[Status]) {
        let is_whole = report.failed.is_empty() && report.error.is_none();
        assert_eq!(report.is_success, is_whole, "the exit code contradicts the report");
        for cluster in &self.clusters {
            let name = &cluster.target.name;
            let Some(promise) = cluster.promise(promised) else { continue };
            let restored = report.restored.get(name).copied();
            assert!(restored.is_some(), "{name} was promised, and does not come back");
            let last = cluster.data.acknowledged_until(promise).last();
            assert!(restored >= last.map(|row| row.sent_at), "{name} is older than promised");
        }
    }

    /// Asserts that the rehearsal predicted the outcome and the restored clusters, and no more rows
    /// than the recovery restored.
    fn check_rehearsal(&self, rehearsal: &Report, report: &Report) {
        assert_eq!(rehearsal.is_success, report.is_success, "the rehearsal predicts another end");
        let names = |report: &Report| report.restored.keys().cloned().collect::<Vec<_>>();
        assert_eq!(names(rehearsal), names(report), "the rehearsal predicts other clusters");
        for cluster in &self.clusters {
            let name = &cluster.target.name;
            let rows = |report: &Report| {
                report.restored.get(name).map(|time| cluster.data.acknowledged_until(*time).len())
            };
            assert!(rows(rehearsal) <= rows(report), "the rehearsal predicts more rows of {name}");
        }
    }

    /// Checks the state, rows and logins of each restored cluster, and starts it if it is stopped.
    /// The model drops the other clusters, and continues from the recovered state.
    fn check_clusters(&mut self, report: &Report, promised: &[Status], is_sudden: bool) {
        let status = self.site.status();
        for returned in &status {
            assert!(!self.deleted_names.contains(&returned.name), "{} was deleted", returned.name);
        }
        self.clusters.retain(|cluster| report.restored.contains_key(&cluster.target.name));
        for index in 0..self.clusters.len() {
            let cluster = &mut self.clusters[index];
            let name = cluster.target.name.clone();
            let is_stopped = cluster.status(&status).expect("it was restored").is_stopped;
            assert!(is_sudden || is_stopped == cluster.is_stopped, "{name} has another state");
            cluster.is_stopped = false;
            cluster.is_deleted = false;
            if is_stopped {
                self.start_cluster(index).expect("a recovered cluster starts");
            }
            assert!(
                self.try_undo(index).is_none(),
                "the replaced data of {name} was on the lost disk"
            );
            let promise = self.clusters[index].promise(promised);
            self.check_data(index, promise, report.restored[&name]);
            self.check_logins(index);
        }
    }

    /// Asserts that the recovered rows are an earlier state of the cluster's data, with all rows up
    /// to the promise and the `reported` time. Without a promise, the current data may never have
    /// got off-site, so a state of replaced data is accepted too. The model adopts the result.
    fn check_data(&mut self, index: usize, promise: Option<Time>, reported: Time) {
        let cluster = &mut self.clusters[index];
        let found = self.site.content(&cluster.target);
        let Cluster { target, data, past, .. } = &*cluster;
        let mut allowed = std::iter::once(data).chain(past.iter().filter(|_| promise.is_none()));
        let Some(recovered) = allowed.find_map(|data| data.rewound_to(&found)) else {
            panic!("{} had {:?}, and comes back with {found:?}", target.name, data.content());
        };
        if let Some(promise) = promise {
            let due = data.acknowledged_until(promise.max(reported)).len();
            assert!(due <= found.rows.len(), "{} lacks promised rows: {found:?}", target.name);
        }
        cluster.replace(recovered);
        // The recovered cluster must get an off-site restore point again, of any time.
        cluster.due_until = Some(Time(0));
    }

    /// Asserts that the shown login and the settled logins work, and that the passwords which were
    /// replaced before the last settling do not. The model then keeps only these logins.
    fn check_logins(&mut self, index: usize) {
        let cluster = &mut self.clusters[index];
        let target = &cluster.target;
        let shown = self.site.login(target, None);
        assert!(self.site.accepts(target, &shown), "{target:?} refuses the login that is shown");
        let settled = cluster.settled.take();
        let (mut logins, old_logins) =
            settled.map_or_else(Default::default, |settled| (settled.logins, settled.old_logins));
        logins.retain(|login| cluster.logins.contains(login));
        for login in &logins {
            assert!(self.site.accepts(target, login), "{target:?} refuses {}", login.user);
        }
        for login in &old_logins {
            assert!(!self.site.accepts(target, login), "{target:?} accepts an old password");
        }
        logins.retain(|login| login.user != shown.user);
        logins.insert(0, shown);
        cluster.logins = logins;
        cluster.old_logins = old_logins;
        cluster.settle();
    }
}
