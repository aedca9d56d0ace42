//! The random steps that the walk takes between two losses of the machine.
//!
//! Each step sends commands to the installation, and applies the same change to the model. It
//! returns `Some(())` if it was taken, and `None` if no cluster fits or its command did not
//! succeed. An `index` is a position in `Walk::clusters`.

use super::{
    Administration, Attempt, Change, Failure, SECOND_PROJECT, Target, Walk,
    model::{Cluster, Row, Undo},
};
use crate::now;
use mainstay_model::Time;
use rand::{RngExt, seq::IndexedRandom};

const MAX_CLUSTERS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Create,
    BackUp,
    Restore,
    Undo,
    Upgrade,
    Stop,
    Start,
    Delete,
    RotatePassword,
    CreateUser,
    Group,
    Project,
    RotateKitKey,
    Rekey,
    MoveBucket,
    Outage,
    Trial,
    Wait,
}

impl Step {
    /// Each step, its weight, and whether it is taken while the off-site storages are down.
    pub const ALL: [(Step, u32, bool); 18] = [
        (Step::Create, 3, true),
        (Step::BackUp, 3, true),
        (Step::Restore, 4, true),
        (Step::Undo, 3, true),
        (Step::Upgrade, 2, false),
        (Step::Stop, 2, true),
        (Step::Start, 1, true),
        (Step::Delete, 1, false),
        (Step::RotatePassword, 2, true),
        (Step::CreateUser, 1, true),
        (Step::Group, 2, false),
        (Step::Project, 1, false),
        (Step::RotateKitKey, 1, false),
        (Step::Rekey, 1, false),
        (Step::MoveBucket, 2, false),
        (Step::Outage, 2, false),
        (Step::Trial, 2, false),
        (Step::Wait, 2, true),
    ];
}

impl Walk<'_> {
    pub(super) fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    /// Chooses the next step at random, by the weights in [`Step::ALL`].
    pub(super) fn draw(&mut self) -> Step {
        let is_down = self.outage_steps.is_some();
        let weight = |(_, weight, in_outage): &(Step, u32, bool)| {
            if is_down && !in_outage { 0 } else { *weight }
        };
        Step::ALL.choose_weighted(&mut self.rng, weight).expect("some step has a weight").0
    }

    /// Takes a step, compares each running cluster with the model, and writes to some of them.
    pub(super) fn take(&mut self, step: Step) {
        let outcome = match step {
            Step::Create => self.create("default"),
            Step::BackUp => self.pick_running().and_then(|index| self.back_up(index)),
            Step::Restore => self.restore(),
            Step::Undo => self.undo(),
            Step::Upgrade => self.upgrade(),
            Step::Stop => self.stop(),
            Step::Start => self.pick(|c| c.is_stopped).and_then(|index| self.start_cluster(index)),
            Step::Delete => self.delete(),
            Step::RotatePassword => self.rotate_password(),
            Step::CreateUser => self.create_user(),
            Step::Group => self.group(),
            Step::Project => self.project(),
            Step::RotateKitKey => self.change_access(Administration::RotateKitKey),
            Step::Rekey => self.change_access(Administration::Rekey),
            Step::MoveBucket => self.change_access(Administration::MoveBucket),
            Step::Outage => self.begin_outage(),
            Step::Trial => self.trial(),
            Step::Wait => self.pause(),
        };
        self.taken.extend(outcome.map(|()| step));
        self.changed_at = now();
        for index in 0..self.clusters.len() {
            if self.clusters[index].is_running() {
                let Cluster { target, data, .. } = &self.clusters[index];
                assert_eq!(self.site.content(target), data.content(), "{target:?} after {step:?}");
                if self.chance(0.6) {
                    self.write(index);
                }
            }
        }
        match &mut self.outage_steps {
            Some(0) => self.end_outage(),
            Some(left) => *left -= 1,
            None => {}
        }
    }

    /// Returns the index of a random cluster that fits and is not deleted.
    fn pick(&mut self, fits: impl Fn(&Cluster) -> bool) -> Option<usize> {
        let fits =
            |index: &usize| !self.clusters[*index].is_deleted && fits(&self.clusters[*index]);
        let candidates: Vec<usize> = (0..self.clusters.len()).filter(fits).collect();
        candidates.choose(&mut self.rng).copied()
    }

    fn pick_running(&mut self) -> Option<usize> {
        self.pick(Cluster::is_running)
    }

    fn write(&mut self, index: usize) {
        let number = self.next_number();
        let sent_at = now();
        let cluster = &mut self.clusters[index];
        eprintln!("{sent_at} {}: row {number}", cluster.target.name);
        self.site.write(&cluster.target, number);
        cluster.data.rows.push(Row { number, sent_at, acknowledged_at: now() });
        if cluster.has_pitr {
            cluster.expect_offsite(now());
        }
    }

    /// Runs a command, and returns `None` unless it succeeds. Only a backup may fail, and only
    /// during an outage.
    fn send(&mut self, target: &Target, change: &Change) -> Option<String> {
        eprintln!("{} {}: {change:?}", now(), target.name);
        match self.site.change(target, change) {
            Ok(id) => return Some(id),
            Err(Failure::Refused(reason)) => eprintln!("  refused: {reason}"),
            Err(Failure::Failed(reason)) => {
                let may_fail = self.outage_steps.is_some() && matches!(change, Change::BackUp);
                assert!(may_fail, "{change:?} of {} has failed: {reason}", target.name);
            }
        }
        None
    }

    pub(super) fn change(&mut self, index: usize, change: &Change) -> Option<String> {
        self.send(&self.clusters[index].target.clone(), change)
    }

    fn create(&mut self, project: &'static str) -> Option<()> {
        if self.clusters.iter().filter(|cluster| !cluster.is_deleted).count() >= MAX_CLUSTERS {
            return None;
        }
        let target = Target { project, name: format!("shop{}", self.next_number()) };
        let has_pitr = self.chance(0.5) && self.site.supports_pitr();
        self.send(&target, &Change::Create { has_pitr })?;
        let version = self.site.content(&target).version;
        let login = self.site.login(&target, None);
        self.clusters.push(Cluster::new(target, has_pitr, version, login));
        let index = self.clusters.len() - 1;
        self.write(index);
        self.back_up(index);
        Some(())
    }

    fn back_up(&mut self, index: usize) -> Option<()> {
        let id = self.change(index, &Change::BackUp)?;
        let cluster = &mut self.clusters[index];
        cluster.backups.push((id, cluster.data.clone()));
        if self.outage_steps.is_none() {
            self.expect_last_write_offsite(index);
        }
        Some(())
    }

    fn expect_last_write_offsite(&mut self, index: usize) {
        let cluster = &mut self.clusters[index];
        cluster.expect_offsite(cluster.data.rows.last().map_or(Time(0), |row| row.acknowledged_at));
    }

    fn restore(&mut self) -> Option<()> {
        let index = self.pick(|cluster| cluster.is_running() && !cluster.backups.is_empty())?;
        let (backup, data) = self.clusters[index].backups.choose(&mut self.rng)?.clone();
        let restore = Some(self.change(index, &Change::Restore { backup })?);
        let replaced = self.clusters[index].replace(data);
        self.clusters[index].undo = Some(Undo { restore, replaced });
        self.expect_last_write_offsite(index);
        Some(())
    }

    fn upgrade(&mut self) -> Option<()> {
        let index = self.pick_running()?;
        self.change(index, &Change::Upgrade)?;
        let cluster = &mut self.clusters[index];
        let replaced = cluster.replace(cluster.data.clone());
        cluster.data.version = self.site.content(&cluster.target).version;
        assert_ne!(cluster.data.version, replaced.version, "the upgrade has kept the version");
        cluster.undo = Some(Undo { restore: None, replaced });
        self.expect_last_write_offsite(index);
        Some(())
    }

    fn undo(&mut self) -> Option<()> {
        let index = self.pick(|cluster| cluster.is_running() && cluster.undo.is_some())?;
        let replaced = self.try_undo(index)?.replaced;
        self.clusters[index].replace(replaced);
        self.expect_last_write_offsite(index);
        Some(())
    }

    /// Asks to undo the cluster's last restore or upgrade, and returns its record if that succeeds.
    /// The model forgets the record in either case.
    pub(super) fn try_undo(&mut self, index: usize) -> Option<Undo> {
        let undo = self.clusters[index].undo.take()?;
        let change = match undo.restore.clone() {
            Some(restore) => Change::UndoRestore { restore },
            None => Change::UndoUpgrade,
        };
        self.change(index, &change).map(|_| undo)
    }

    fn stop(&mut self) -> Option<()> {
        let index = self.pick_running()?;
        self.write(index);
        self.change(index, &Change::Stop)?;
        self.clusters[index].is_stopped = true;
        self.expect_last_write_offsite(index);
        Some(())
    }

    pub(super) fn start_cluster(&mut self, index: usize) -> Option<()> {
        self.change(index, &Change::Start)?;
        let cluster = &mut self.clusters[index];
        cluster.is_stopped = false;
        // The backup that follows a stop is no longer due. Only a WAL archive continues by itself.
        if !cluster.has_pitr {
            cluster.due_until = None;
        }
        Some(())
    }

    fn delete(&mut self) -> Option<()> {
        let index = self.pick(|cluster| cluster.is_running() && !cluster.is_member)?;
        // A second draw must find another running cluster, so the last one is never deleted.
        self.pick(|cluster| !cluster.is_stopped).filter(|other| *other != index)?;
        self.change(index, &Change::Delete)?;
        self.clusters[index].is_deleted = true;
        Some(())
    }

    fn rotate_password(&mut self) -> Option<()> {
        let index = self.pick_running()?;
        self.change(index, &Change::RotatePassword)?;
        let cluster = &mut self.clusters[index];
        let login = self.site.login(&cluster.target, None);
        cluster.old_logins.push(std::mem::replace(&mut cluster.logins[0], login));
        Some(())
    }

    fn create_user(&mut self) -> Option<()> {
        let index = self.pick_running()?;
        let name = format!("user{}", self.next_number());
        self.change(index, &Change::CreateUser { name: name.clone() })?;
        let cluster = &mut self.clusters[index];
        cluster.logins.push(self.site.login(&cluster.target, Some(&name)));
        Some(())
    }

    /// Puts two running clusters of the project `default` into a group, and backs it up. The walk
    /// has at most one group.
    fn group(&mut self) -> Option<()> {
        let is_free = |c: &Cluster| c.is_running() && c.target.project == "default";
        let first = self.pick(is_free).filter(|_| !self.has_group)?;
        let name = self.clusters[first].target.name.clone();
        let second = self.pick(|cluster| is_free(cluster) && cluster.target.name != name)?;
        self.has_group = true;
        for index in [first, second] {
            self.clusters[index].is_member = true;
            // For a member of a group, any off-site restore point will do, which `Time(0)` means.
            self.clusters[index].due_until = self.clusters[index].due_until.map(|_| Time(0));
        }
        self.change(second, &Change::BackUpGroup { other: name }).map(drop)
    }

    fn administer(&mut self, task: Administration) -> Option<()> {
        eprintln!("{} {task:?}", now());
        match self.site.administer(task) {
            Ok(()) => return Some(()),
            Err(Failure::Refused(reason)) => eprintln!("  refused: {reason}"),
            Err(Failure::Failed(reason)) => panic!("{task:?} has failed: {reason}"),
        }
        None
    }

    /// Creates a cluster in the second project, and first that project if it is missing.
    fn project(&mut self) -> Option<()> {
        if !self.has_second_project {
            self.administer(Administration::CreateProject)?;
            self.has_second_project = true;
        }
        self.create(SECOND_PROJECT)
    }

    /// Changes a key or a bucket, and saves a new kit as the manual asks.
    fn change_access(&mut self, task: Administration) -> Option<()> {
        let outcome = self.administer(task);
        self.save_kit();
        if !matches!(task, Administration::RotateKitKey) {
            // The new repositories lack the WAL of a stopped cluster. It gets there only when the
            // user starts and stops the cluster again, as an alert asks, so nothing is due.
            for cluster in self.clusters.iter_mut().filter(|c| c.is_stopped && c.has_pitr) {
                cluster.due_until = None;
            }
        }
        outcome
    }

    fn begin_outage(&mut self) -> Option<()> {
        eprintln!("{} the storages go down", now());
        self.site.set_storages_down(true);
        self.outage_steps = Some(self.rng.random_range(2..=3));
        Some(())
    }

    fn pause(&mut self) -> Option<()> {
        eprintln!("{} a pause", now());
        self.site.wait();
        self.site.wait();
        Some(())
    }

    /// Returns an early point to recover to: the time of a random cluster's second row, or of its
    /// only row.
    pub(super) fn earlier_time(&mut self) -> Option<Time> {
        let cluster = self.clusters.choose(&mut self.rng)?;
        let rows = &cluster.data.rows;
        let row = rows.get(1).or(rows.first())?;
        Some(row.acknowledged_at)
    }

    /// Tries the recovery on another machine, sometimes writes to the result, and returns to the
    /// first machine.
    fn trial(&mut self) -> Option<()> {
        let until = if self.chance(0.6) { self.earlier_time() } else { None };
        let is_started = self.chance(0.7);
        eprintln!("{} a trial until {until:?}, which is started: {is_started}", now());
        self.site.set_machine_aside();
        let report = self.site.recover(&Attempt { until, ..self.right_attempt() });
        eprintln!("  {report:?}");
        if is_started && report.error.is_none() {
            self.site.start();
            let status = self.site.status();
            for index in 0..self.clusters.len() {
                let row = self.next_number();
                let cluster = &self.clusters[index];
                if report.restored.contains_key(&cluster.target.name)
                    && cluster.status(&status).is_some_and(|status| !status.is_stopped)
                {
                    self.site.write(&cluster.target, row);
                    self.change(index, &Change::BackUp);
                }
            }
            self.site.wait();
        }
        self.site.destroy_machine();
        self.site.take_machine_back();
        Some(())
    }
}
