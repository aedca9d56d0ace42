//! `mainstay schedule …`

use crate::{
    args::schedule::{Rule, ScheduleArgs, Set, Verb},
    exit::Outcome,
    output::{Row, Show, card, grid, in_zone, local_time, note, or_dash, variant_name, yes_no},
    session::Session,
};
use mainstay_api_types::{
    List, Schedule, SchedulePreview, ScheduleRun, SetSchedule, request::Request, routes,
};
use mainstay_model::{Error, ScheduleId, retention::Retention, schedule::Timing, text::pluralize};

const DEFAULT_NAME: &str = "default";
/// How many upcoming runs `schedule set --dry-run` shows.
const DRY_RUN_COUNT: u32 = 5;

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Set(args) => set(session, args).await,
        Verb::Show(args) => {
            let schedule = find(session, &args).await?;
            session.show(&schedule)?;
            note_other_schedules(session, &args, &schedule).await
        }
        Verb::List { filter, group } => {
            let cluster = filter.cluster;
            let request = if cluster.is_none() && group.is_none() {
                routes::list_schedules()
            } else {
                list_request(&cluster, &group)
            };
            session.list_and_show(request).await
        }
        Verb::Pause(args) => set_enabled(session, routes::pause_schedule, &args, "pause").await,
        Verb::Resume(args) => set_enabled(session, routes::resume_schedule, &args, "resume").await,
        Verb::Preview { set, count } => preview(session, set, count).await,
        Verb::Remove(args) => remove(session, &args).await,
    }
}

/// Returns the request for the schedules of a cluster or a group. The arguments name only one of
/// them.
fn list_request(cluster: &Option<String>, group: &Option<String>) -> Request<List<Schedule>> {
    match group {
        Some(group) => routes::list_group_schedules(group),
        None => routes::list_cluster_schedules(cluster.as_deref().unwrap_or_default()),
    }
}

/// Names the cluster or group that a schedule backs up.
fn owner(schedule: &Schedule) -> String {
    match (&schedule.group, &schedule.cluster) {
        (Some(group), _) => format!("group {group}"),
        (None, cluster) => cluster.clone().unwrap_or_default(),
    }
}

/// Finds a schedule by its ID, or by its name and its cluster or group.
async fn find(session: &Session, args: &ScheduleArgs) -> Outcome<Schedule> {
    if let Some(id) = args.cluster.as_deref().filter(|id| ScheduleId::parse(id).is_some()) {
        return session.get(routes::show_schedule(id)).await;
    }
    let schedules = session.list(list_request(&args.cluster, &args.group)).await?;
    Ok(choose(schedules, args.name.as_deref())?)
}

/// Names the owner's other schedules if the user named none, because those run too.
async fn note_other_schedules(
    session: &Session,
    args: &ScheduleArgs,
    chosen: &Schedule,
) -> Outcome<()> {
    if args.name.is_some()
        || args.cluster.as_deref().is_some_and(|id| ScheduleId::parse(id).is_some())
    {
        return Ok(());
    }
    let schedules = session.list(list_request(&args.cluster, &args.group)).await?;
    let others: Vec<String> = schedules
        .into_iter()
        .filter(|other| other.id != chosen.id)
        .map(|other| other.name)
        .collect();
    if !others.is_empty() {
        note(format!(
            "{} has other schedules too, which --name selects: {}",
            owner(chosen),
            others.join(", ")
        ));
    }
    Ok(())
}

/// Picks the named schedule. Without a name, it picks the default one, or else the only one.
fn choose(mut schedules: Vec<Schedule>, named: Option<&str>) -> Result<Schedule, Error> {
    let name = named.unwrap_or(DEFAULT_NAME);
    if let Some(index) = schedules.iter().position(|schedule| schedule.name == name) {
        return Ok(schedules.swap_remove(index));
    }
    if named.is_none() && schedules.len() == 1 {
        return Ok(schedules.swap_remove(0));
    }
    let not_found = Error::not_found("schedule", name);
    let others: Vec<&str> = schedules.iter().map(|schedule| schedule.name.as_str()).collect();
    Err(if others.is_empty() {
        not_found
    } else {
        not_found.with_hint(format!("use --name with one of: {}", others.join(", ")))
    })
}

/// Builds the request. The given retention rules are merged into those of the existing schedule, or
/// into the defaults.
async fn build_body(session: &Session, args: &Set) -> Outcome<SetSchedule> {
    let mut body = without_retention(args);
    let rules = &args.retention;
    // The server itself merges a new number of days or backups. Any other change, also the removal
    // of a rule (`Rule(None)`), needs the whole retention to be sent.
    if rules.gfs.is_none()
        && rules.max_size.is_none()
        && rules.retention_days != Some(Rule(None))
        && rules.keep_last != Some(Rule(None))
    {
        body.retention_days = rules.retention_days.and_then(|rule| rule.0);
        body.keep_last = rules.keep_last.and_then(|rule| rule.0);
        return Ok(body);
    }
    let existing = session.list(list_request(&args.cluster, &args.group)).await?;
    let name = args.name.as_deref().unwrap_or(DEFAULT_NAME);
    let mut retention = existing
        .into_iter()
        .find(|schedule| schedule.name == name)
        .map_or_else(|| Retention::from_days(7), |schedule| schedule.retention);
    retention.days = rules.retention_days.map_or(retention.days, |rule| rule.0);
    retention.keep_last = rules.keep_last.map_or(retention.keep_last, |rule| rule.0);
    retention.gfs = rules.gfs.map_or(retention.gfs, |rule| rule.0);
    retention.max_bytes = rules.max_size.map_or(retention.max_bytes, |rule| rule.0);
    body.retention = Some(retention);
    Ok(body)
}

/// Builds the request from all options but the retention rules. `None` leaves a field unchanged.
fn without_retention(args: &Set) -> SetSchedule {
    let mut body = SetSchedule { name: args.name.clone(), ..SetSchedule::default() };
    body.days = args.days.as_ref().map(|days| days.iter().copied().collect());
    body.times = args.times.as_ref().map(|times| times.iter().copied().collect());
    body.time_zone = args.time_zone.clone();
    body.overlap = args.overlap;
    body.stop_nodes = (args.stop_nodes || args.no_stop_nodes).then_some(args.stop_nodes);
    body.storages = (!args.storages.is_empty()).then(|| args.storages.concat());
    let changes_copies = !args.copy_retention.is_empty() || args.no_copy_retention;
    body.copy_retention =
        changes_copies.then(|| args.copy_retention.iter().flatten().cloned().collect());
    body
}

/// Creates or changes a schedule. A dry run shows its preview instead.
async fn set(session: &Session, args: Set) -> Outcome<()> {
    if session.common.dry_run {
        return preview(session, args, DRY_RUN_COUNT).await;
    }
    let body = build_body(session, &args).await?;
    let request = match &args.group {
        Some(group) => routes::set_group_schedule(group, &body),
        None => routes::set_schedule(args.cluster.as_deref().unwrap_or_default(), &body),
    };
    let schedule = session.send(&request).await?;
    session.show(&schedule)?;
    if !schedule.stop_nodes {
        note_missing_messages(session, schedule.cluster.as_deref()).await;
    }
    note(format!("next: mainstay schedule show {}", schedule.id));
    Ok(())
}

/// Warns if the engine backs up its messages only with a stop. The command has done its work, so a
/// failed lookup does not fail it.
async fn note_missing_messages(session: &Session, cluster: Option<&str>) {
    let Some(name) = cluster else { return };
    let Ok(cluster) = session.get(routes::show_cluster(name)).await else { return };
    let engines = session.list(routes::list_engines()).await.unwrap_or_default();
    let Some(engine) = engines.iter().find(|engine| engine.name == cluster.engine) else { return };
    if engine.capabilities.iter().any(|capability| capability == "stopped_backups") {
        note(format!(
            "warning: while {name} runs, the backups of this schedule have no messages; to include \
             them, add --stop-nodes, which stops all nodes for a short time for each backup"
        ));
    }
}

async fn preview(session: &Session, args: Set, count: u32) -> Outcome<()> {
    let body = build_body(session, &args).await?;
    let request = match &args.group {
        Some(group) => routes::preview_group_schedule(group, &body),
        None => routes::preview_schedule(args.cluster.as_deref().unwrap_or_default(), &body),
    };
    let preview = session.get(request.with_query(&[("count", &count.to_string())])).await?;
    session.show(&preview)?;
    if preview.stop.is_none() && !args.stop_nodes {
        note_missing_messages(session, preview.cluster.as_deref()).await;
    }
    Ok(())
}

/// Pauses or resumes a schedule.
async fn set_enabled(
    session: &Session,
    route: fn(&str) -> Request<Schedule>,
    args: &ScheduleArgs,
    verb: &str,
) -> Outcome<()> {
    let schedule = find(session, args).await?;
    let action = format!("{verb} schedule {} of {}", schedule.name, owner(&schedule));
    let changed = session.send_or_plan(route(&schedule.id), &action).await?;
    session.show(&changed)?;
    note_other_schedules(session, args, &changed).await
}

async fn remove(session: &Session, args: &ScheduleArgs) -> Outcome<()> {
    let schedule = find(session, args).await?;
    let action = format!("remove schedule {} of {}", schedule.name, owner(&schedule));
    session.send_or_plan(routes::remove_schedule(&schedule.id), &action).await?;
    session.show(&schedule)?;
    note(format!(
        "schedule {} of {} removed; its backups are kept",
        schedule.name,
        owner(&schedule)
    ));
    Ok(())
}

/// Describes when the schedule runs. If this version does not know one of the days, the days and
/// times are listed as the server sent them.
fn describe_timing(schedule: &Schedule) -> String {
    if schedule.days.iter().any(|day| day.known().is_none()) {
        let days: Vec<String> = schedule.days.iter().map(variant_name).collect();
        let times: Vec<String> = schedule.times.iter().map(variant_name).collect();
        return format!("{} at {} ({})", days.join(", "), times.join(", "), schedule.time_zone);
    }
    let timing = Timing::from_times(
        schedule.days.iter().filter_map(|day| day.known()).collect(),
        schedule.times.iter().copied().collect(),
        &schedule.time_zone,
    );
    timing.map_or_else(|_| "never".into(), |timing| timing.to_string())
}

/// Describes the rules that are set.
fn describe_retention(retention: &Retention) -> String {
    let mut rules = Vec::new();
    rules.extend(retention.days.map(|days| pluralize(days, "day")));
    rules.extend(retention.keep_last.map(|n| format!("the newest {n}")));
    rules.extend(retention.gfs.map(|gfs| {
        format!(
            "{} hourly, {} daily, {} weekly, {} monthly, {} yearly",
            gfs.hourly, gfs.daily, gfs.weekly, gfs.monthly, gfs.yearly
        )
    }));
    rules.extend(
        retention.max_bytes.map(|size| format!("the newest {}", crate::output::bytes(size))),
    );
    if rules.is_empty() { "until deleted manually".into() } else { rules.join(", ") }
}

/// Lists the storages, each with the retention of its copies if that is shorter:
/// `local (7 days), far`.
fn describe_storages(schedule: &Schedule) -> String {
    let describe = |name: &String| match schedule.copy_retention.get(name) {
        Some(days) => format!("{name} ({})", pluralize(*days, "day")),
        None => name.clone(),
    };
    schedule.storages.iter().map(describe).collect::<Vec<_>>().join(", ")
}

impl Row for Schedule {
    const EMPTY_MESSAGE: &'static str =
        "no schedules; create one with `mainstay schedule set CLUSTER`";
    const HEADER: &'static [&'static str] = &[
        "cluster or group",
        "name",
        "enabled",
        "runs",
        "retention",
        "storages",
        "next run",
        "last run",
    ];
    fn cells(&self) -> Vec<String> {
        let stop = if self.stop_nodes { "; stops the nodes" } else { "" };
        vec![
            owner(self),
            self.name.clone(),
            yes_no(self.enabled),
            format!("{}{stop}", describe_timing(self)),
            describe_retention(&self.retention),
            describe_storages(self),
            or_dash(self.next_runs.first().copied(), |time| in_zone(time, &self.time_zone)),
            or_dash(self.last_runs.first(), describe_run),
        ]
    }
}

fn describe_run(run: &ScheduleRun) -> String {
    format!("{} {}", local_time(run.at), run_status(run))
}

/// Returns the status of a run's backup, or that of the run if it has no backup.
fn run_status(run: &ScheduleRun) -> String {
    run.backup_status.map_or_else(|| variant_name(&run.status), |status| variant_name(&status))
}

impl Show for Schedule {
    fn to_text(&self) -> String {
        let at = |time| in_zone(time, &self.time_zone);
        let next: Vec<_> = self.next_runs.iter().map(|time| at(*time)).collect();
        let mut fields = vec![
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("cluster or group", owner(self)),
            ("enabled", yes_no(self.enabled)),
            ("runs", describe_timing(self)),
            ("retention", describe_retention(&self.retention)),
            ("storages", describe_storages(self)),
            ("overlap", self.overlap.text(|overlap| overlap.as_str()).into()),
            (
                "next runs",
                if next.is_empty() {
                    "none".into()
                } else {
                    format!("{} ({})", next.join(", "), self.time_zone)
                },
            ),
        ];
        fields.extend(self.stop_nodes.then(|| ("stops the nodes", yes_no(true))));
        fields.extend(self.waiting.clone().map(|reason| ("waiting", reason)));
        if self.last_runs.is_empty() {
            return card(&fields);
        }
        let row = |run: &ScheduleRun| {
            let reason = run.reason.clone().unwrap_or_default();
            vec![
                local_time(run.at),
                run_status(run),
                run.backup.clone().or(run.group_backup.clone()).unwrap_or_else(|| "-".into()),
                reason,
            ]
        };
        format!(
            "{}\n\n{}",
            card(&fields),
            grid(&["run", "result", "backup", "reason"], self.last_runs.iter().map(row))
        )
    }
}

fn preview_owner(preview: &SchedulePreview) -> String {
    preview.group.as_ref().map_or_else(
        || preview.cluster.clone().unwrap_or_default(),
        |group| format!("group {group}"),
    )
}

impl Show for SchedulePreview {
    fn to_text(&self) -> String {
        let mut fields = vec![
            ("cluster or group", preview_owner(self)),
            ("schedule", self.name.clone()),
            ("runs", self.sentence.clone()),
        ];
        fields.extend(self.in_a_year.as_ref().map(|forecast| {
            (
                "after one year",
                format!(
                    "{}, the oldest {} old",
                    pluralize(forecast.backups, "backup"),
                    pluralize(forecast.oldest_days, "day")
                ),
            )
        }));
        fields.extend(self.stop.clone().map(|stop| ("stop", stop)));
        let head = card(&fields);
        let runs = self
            .next_runs
            .iter()
            .zip(&self.on_the_wall)
            .map(|(at, zoned)| vec![zoned.clone(), local_time(*at)]);
        format!("{head}\n\n{}", grid(&[self.time_zone.as_str(), "this machine"], runs))
    }
}
