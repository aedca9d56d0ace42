//! `mainstay schedule …`

use super::{
    targets::ClusterFilter,
    values::{List, parse_copy_retentions, parse_days, parse_names},
};
use clap::{Args, Subcommand};
use mainstay_api_types::SetSchedule;
use mainstay_model::{
    amount,
    retention::Gfs,
    schedule::{OverlapPolicy, TimeOfDay, Weekday},
    text, timing,
};
use std::collections::BTreeSet;

#[derive(Debug, Args)]
pub struct Schedule {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Create or change a backup schedule of a cluster or a group
    #[command(after_help = "\
In an existing schedule, only the options that you give are changed. By default, a new schedule runs every day at
03:00 in the time zone of the server, and keeps backups for 7 days in the cluster's storages. A group uses the
storages that all members share, or \"local\" if they share none. Existing backups are not changed.

The schedule of a group backs up all members at the same point in time. The schedules of the members still run.

Examples:
  mainstay schedule set shop --days every --times 03:30 --time-zone Europe/Berlin --retention-days 7
  mainstay schedule set shop --name office --days mon-fri --times 9,13,17 --retention-days 2
  mainstay schedule set shop --name hourly --days every --times every --retention-days 1 --keep-last 48
  mainstay schedule set shop --retention-days none --gfs daily=7,weekly=4,monthly=12
  mainstay schedule set shop --retention-days 90 --storage local --storage far --copy-retention local=7
  mainstay schedule set shop --name hourly --overlap queue
  mainstay schedule set --group store --days every --times 2 --time-zone Europe/Berlin --retention-days 14")]
    Set(Set),
    /// Show a schedule, its next runs, and the results of the last runs
    #[command(after_help = "Example:\n  mainstay schedule show shop")]
    Show(ScheduleArgs),
    /// List the schedules of the project, a cluster or a group
    #[command(
        after_help = "Examples:\n  mainstay schedule list shop\n  mainstay schedule list --group store"
    )]
    List {
        #[command(flatten)]
        filter: ClusterFilter,
        /// Group name or ID
        #[arg(long, value_name = "GROUP", conflicts_with = "cluster")]
        group: Option<String>,
    },
    /// Pause a schedule: no backups are made until it is resumed
    #[command(after_help = "Example:\n  mainstay schedule pause shop --name office")]
    Pause(ScheduleArgs),
    /// Resume a paused schedule; missed backups are not made later
    #[command(after_help = "Example:\n  mainstay schedule resume shop --name office")]
    Resume(ScheduleArgs),
    /// Show when a schedule would run, without saving it
    #[command(after_help = "\
Options that you omit are taken from the existing schedule. If the schedule does not exist, the defaults are used.

Example:
  mainstay schedule preview shop --times 2 --time-zone Europe/Berlin --count 10")]
    Preview {
        #[command(flatten)]
        set: Set,
        /// Number of runs to show
        #[arg(long, value_name = "N", default_value_t = 5)]
        count: u32,
    },
    /// Remove a schedule; its backups are kept
    #[command(after_help = "Example:\n  mainstay schedule remove shop --name office")]
    Remove(ScheduleArgs),
}

#[derive(Debug, Args)]
pub struct ScheduleArgs {
    /// Cluster name or ID, or schedule ID
    #[arg(required_unless_present = "group", conflicts_with = "group")]
    pub cluster: Option<String>,
    /// Group name or ID, instead of a cluster
    #[arg(long, value_name = "GROUP")]
    pub group: Option<String>,
    /// Schedule name [default: the schedule "default"]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
pub struct Set {
    /// Cluster name or ID
    #[arg(required_unless_present = "group", conflicts_with = "group")]
    pub cluster: Option<String>,
    /// Group name or ID, instead of a cluster
    #[arg(long, value_name = "GROUP")]
    pub group: Option<String>,
    /// Schedule name [default: the schedule "default"]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Days of the week, such as mon-fri or mon,wed; "every" for all days
    #[arg(long, value_name = "DAYS", value_parser = parse_weekdays)]
    pub days: Option<BTreeSet<Weekday>>,
    /// Times of day, such as 03:30 or 03:00,15:00; "every" for every hour
    #[arg(long, visible_alias = "hours", value_name = "TIMES", value_parser = parse_times)]
    pub times: Option<BTreeSet<TimeOfDay>>,
    /// Time zone, such as Europe/Berlin
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    #[command(flatten)]
    pub retention: RetentionArgs,
    /// Backup storage to write to; may be repeated
    #[arg(long = "storage", value_name = "STORAGE", value_parser = parse_names)]
    pub storages: Vec<List>,
    /// Shorter retention in days for the copies in one storage, such as local=7; may be repeated
    #[arg(long = "copy-retention", value_name = "STORAGE=DAYS", value_parser = parse_copy_retentions)]
    pub copy_retention: Vec<List<(String, i64)>>,
    /// Remove the --copy-retention rules, so that all copies are kept as long as the backup
    #[arg(long, conflicts_with = "copy_retention")]
    pub no_copy_retention: bool,
    /// If the previous backup is still running: skip this run, or queue it [default: skip]
    #[arg(long, value_name = "skip|queue", value_parser = parse_overlap)]
    pub overlap: Option<OverlapPolicy>,
    /// Stop all nodes for a short time for each backup, so that it has RabbitMQ's messages
    #[arg(long)]
    pub stop_nodes: bool,
    /// Keep the nodes running during backups
    #[arg(long, conflicts_with = "stop_nodes")]
    pub no_stop_nodes: bool,
}

#[derive(Debug, Args)]
pub struct FirstSchedule {
    /// Times of the daily backup, such as 01:30 or 1,13 [default: 03:00]
    #[arg(long, value_name = "TIMES", value_parser = parse_times)]
    pub backup_times: Option<BTreeSet<TimeOfDay>>,
    /// Time zone of --backup-times, such as Europe/Berlin [default: the time zone of the Mainstay
    /// server]
    #[arg(long, value_name = "ZONE")]
    pub backup_time_zone: Option<String>,
    /// Storage for the scheduled backups only; may be repeated [default: the cluster's storages]
    #[arg(long = "backup-storage", value_name = "STORAGE", value_parser = parse_names)]
    pub backup_storages: Vec<List>,
}

impl FirstSchedule {
    /// Returns `None` if no option is given.
    pub fn to_request(&self) -> Option<SetSchedule> {
        let times = self.backup_times.as_ref().map(|times| times.iter().copied().collect());
        let time_zone = self.backup_time_zone.clone();
        let storages = (!self.backup_storages.is_empty()).then(|| self.backup_storages.concat());
        let is_given = times.is_some() || time_zone.is_some() || storages.is_some();
        is_given.then(|| SetSchedule { times, time_zone, storages, ..SetSchedule::default() })
    }
}

/// The retention rules. A backup is kept as long as any rule keeps it. A rule that is not given
/// stays unchanged.
#[derive(Debug, Args)]
pub struct RetentionArgs {
    /// Days to keep each backup, such as 30 or 2w; "none" removes this rule
    #[arg(long, value_name = "DAYS", allow_negative_numbers = true, value_parser = parse_days_rule)]
    pub retention_days: Option<Rule<i64>>,
    /// Number of newest backups to keep, regardless of age; "none" removes this rule
    #[arg(long, value_name = "N", value_parser = parse_count_rule::<u32>)]
    pub keep_last: Option<Rule<u32>>,
    /// Number of hourly, daily, weekly, monthly and yearly backups to keep; "none" removes this
    /// rule
    ///
    /// For example, daily=7,weekly=4 keeps the newest backup of each of 7 days and of each of 4
    /// weeks.
    #[arg(long, value_name = "RULES", value_parser = parse_gfs_rule)]
    pub gfs: Option<Rule<Gfs>>,
    /// Keep the newest backups up to this total size, such as 200GB; "none" removes this rule
    ///
    /// The total size can be larger, because other rules may keep more backups.
    #[arg(long, visible_alias = "keep-size", value_name = "SIZE", value_parser = parse_size_rule)]
    pub max_size: Option<Rule<u64>>,
}

/// The new value of a retention rule, or `None` if `none` removes the rule.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rule<T>(pub Option<T>);

/// Parses `none`, or else a value with `parse`.
fn parse_rule<T>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Rule<T>, String> {
    if text == "none" { Ok(Rule(None)) } else { parse(text).map(|value| Rule(Some(value))) }
}

fn parse_count_rule<T: std::str::FromStr>(text: &str) -> Result<Rule<T>, String> {
    parse_rule(text, |text| text.parse().map_err(|_| "expected a number, or \"none\"".into()))
}

fn parse_days_rule(text: &str) -> Result<Rule<i64>, String> {
    parse_rule(text, parse_days)
}

fn parse_size_rule(text: &str) -> Result<Rule<u64>, String> {
    parse_rule(text, |text| {
        amount::parse_size(text).ok_or_else(|| "expected a size such as 200GB, or \"none\"".into())
    })
}

fn parse_gfs_rule(text: &str) -> Result<Rule<Gfs>, String> {
    const EXPECTED: &str =
        "expected one or more of hourly=N,daily=N,weekly=N,monthly=N,yearly=N, or \"none\"";
    let parse = |text: &str| {
        let mut gfs = Gfs::default();
        for pair in text::split_list(text) {
            let (name, count) = pair.split_once('=').ok_or(EXPECTED)?;
            let count = count.parse().map_err(|_| EXPECTED)?;
            let rule = match name {
                "hourly" => &mut gfs.hourly,
                "daily" => &mut gfs.daily,
                "weekly" => &mut gfs.weekly,
                "monthly" => &mut gfs.monthly,
                "yearly" => &mut gfs.yearly,
                _ => return Err(EXPECTED.to_owned()),
            };
            *rule = count;
        }
        if gfs == Gfs::default() { Err(EXPECTED.into()) } else { Ok(gfs) }
    };
    parse_rule(text, parse)
}

fn parse_overlap(text: &str) -> Result<OverlapPolicy, String> {
    let matching = [OverlapPolicy::Skip, OverlapPolicy::Queue]
        .into_iter()
        .find(|policy| policy.as_str() == text);
    matching.ok_or_else(|| "expected skip or queue".into())
}

fn parse_weekdays(text: &str) -> Result<BTreeSet<Weekday>, String> {
    timing::parse_days(text).map_err(|e| e.message)
}

fn parse_times(text: &str) -> Result<BTreeSet<TimeOfDay>, String> {
    timing::parse_times(text).map_err(|e| e.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_of_retention_as_they_are_typed() {
        assert_eq!(parse_count_rule::<u32>("48"), Ok(Rule(Some(48))));
        assert_eq!(parse_days_rule("none"), Ok(Rule(None)));
        for (typed, days) in [("30", 30), ("30d", 30), ("30 days", 30), ("2w", 14), ("-1", -1)] {
            assert_eq!(parse_days_rule(typed), Ok(Rule(Some(days))), "{typed}");
        }
        assert!(parse_days_rule("36h").is_err());
        assert!(parse_days_rule("soon").is_err());
        assert_eq!(parse_size_rule("2GiB"), Ok(Rule(Some(2 << 30))));
        assert_eq!(
            parse_gfs_rule("daily=7, weekly=4"),
            Ok(Rule(Some(Gfs { daily: 7, weekly: 4, ..Gfs::default() })))
        );
        for bad in ["", "daily", "daily=x", "fortnightly=1", "daily=-1"] {
            assert!(parse_gfs_rule(bad).is_err(), "{bad}");
        }
        assert!(parse_count_rule::<u32>("-1").is_err());
        assert!(parse_size_rule("much").is_err());
    }

    #[test]
    fn what_overlaps_is_left_out_or_waits() {
        assert_eq!(
            (parse_overlap("skip"), parse_overlap("queue")),
            (Ok(OverlapPolicy::Skip), Ok(OverlapPolicy::Queue))
        );
        assert!(["", "Queue", "both"].into_iter().all(|bad| parse_overlap(bad).is_err()));
    }
}
