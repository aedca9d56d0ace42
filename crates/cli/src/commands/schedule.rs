//! `mainstay schedule …`

use crate::{
    args::schedule::{Rule, ScheduleArgs, Set, Verb},
    exit::{Exit, Outcome},
    output::{Row, Show, card, grid, in_zone, local, note, or_dash, word, yes_no},
    session::Session,
};
use mainstay_api_types::{
    List, Schedule, SchedulePreview, ScheduleRun, SetSchedule, request::Request, routes,
};
use mainstay_model::{
    Error, ScheduleId,
    retention::Retention,
    schedule::{TimeOfDay, Timing},
    text::pluralize,
};

const DEFAULT: &str = "default";

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Set(a) => set(s, a).await?,
        Verb::Show(a) => {
            let found = find(s, &a).await?;
            s.show(&found)?;
            name_others(s, &a, &found).await?;
        }
        Verb::List { filter, group } => {
            let cluster = filter.name();
            let request = if cluster.is_none() && group.is_none() {
                routes::list_schedules()
            } else {
                list_request(&cluster, &group)
            };
            s.show(&s.list(request).await?)?;
        }
        Verb::Pause(a) => switch(s, routes::pause_schedule, &a, "pause").await?,
        Verb::Resume(a) => switch(s, routes::resume_schedule, &a, "resume").await?,
        Verb::Preview { set, count } => preview(s, set, count).await?,
        Verb::Remove(a) => remove(s, &a).await?,
    }
    Ok(Exit::Done)
}

/// The arguments name either a cluster or a group.
fn list_request(cluster: &Option<String>, group: &Option<String>) -> Request<List<Schedule>> {
    match group {
        Some(group) => routes::list_group_schedules(group),
        None => routes::list_cluster_schedules(cluster.as_deref().unwrap_or_default()),
    }
}

/// What a schedule backs up, in words.
fn owner(s: &Schedule) -> String {
    match (&s.group, &s.cluster) {
        (Some(group), _) => format!("group {group}"),
        (None, cluster) => cluster.clone().unwrap_or_default(),
    }
}

/// By its own id, or by what it backs up and its name.
async fn find(s: &Session, a: &ScheduleArgs) -> Outcome<Schedule> {
    if let Some(id) = a.cluster.as_deref().filter(|id| ScheduleId::parse(id).is_some()) {
        return s.get(routes::show_schedule(id)).await;
    }
    let all = s.list(list_request(&a.cluster, &a.group)).await?;
    Ok(choose(all, a.name.as_deref())?)
}

/// Where none was named there may be more than the one that was chosen, which runs all the same.
async fn name_others(s: &Session, a: &ScheduleArgs, chosen: &Schedule) -> Outcome<()> {
    if a.name.is_some() || a.cluster.as_deref().is_some_and(|id| ScheduleId::parse(id).is_some()) {
        return Ok(());
    }
    let all = s.list(list_request(&a.cluster, &a.group)).await?;
    let others: Vec<String> =
        all.into_iter().filter(|other| other.id != chosen.id).map(|other| other.name).collect();
    if !others.is_empty() {
        note(format!(
            "{} has other schedules too, which --name selects: {}",
            owner(chosen),
            others.join(", ")
        ));
    }
    Ok(())
}

/// Where none is named: the default one, or the only one there is.
fn choose(mut all: Vec<Schedule>, named: Option<&str>) -> Result<Schedule, Error> {
    let name = named.unwrap_or(DEFAULT);
    if let Some(at) = all.iter().position(|x| x.name == name) {
        return Ok(all.swap_remove(at));
    }
    if named.is_none() && all.len() == 1 {
        return Ok(all.swap_remove(0));
    }
    let none = Error::not_found("schedule", name);
    let others: Vec<&str> = all.iter().map(|x| x.name.as_str()).collect();
    Err(if others.is_empty() {
        none
    } else {
        none.with_hint(format!("use --name with one of: {}", others.join(", ")))
    })
}

/// With the rules that were named, in what the schedule has, or a new one would.
async fn body(s: &Session, a: &Set) -> Outcome<SetSchedule> {
    let mut body = without_retention(a);
    let k = &a.retention;
    if k.gfs.is_none()
        && k.max_size.is_none()
        && k.retention_days != Some(Rule(None))
        && k.keep_last != Some(Rule(None))
    {
        (body.retention_days, body.keep_last) =
            (k.retention_days.and_then(|r| r.0), k.keep_last.and_then(|r| r.0));
        return Ok(body);
    }
    let there = s.list(list_request(&a.cluster, &a.group)).await?;
    let name = a.name.as_deref().unwrap_or(DEFAULT);
    let mut r = there
        .into_iter()
        .find(|x| x.name == name)
        .map_or_else(|| Retention::from_days(7), |x| x.retention);
    r.days = k.retention_days.map_or(r.days, |rule| rule.0);
    r.keep_last = k.keep_last.map_or(r.keep_last, |rule| rule.0);
    r.gfs = k.gfs.map_or(r.gfs, |rule| rule.0);
    r.max_bytes = k.max_size.map_or(r.max_bytes, |rule| rule.0);
    body.retention = Some(r);
    Ok(body)
}

fn without_retention(a: &Set) -> SetSchedule {
    let mut body = SetSchedule { name: a.name.clone(), ..SetSchedule::default() };
    body.days = a.days.as_ref().map(|days| days.iter().copied().collect());
    body.times = a.times.as_ref().map(|times| times.iter().copied().collect());
    body.time_zone = a.time_zone.clone();
    body.overlap = a.overlap;
    body.stop_nodes = (a.stop_nodes || a.no_stop_nodes).then_some(a.stop_nodes);
    body.storages = (!a.storages.is_empty()).then(|| a.storages.concat());
    let named = !a.copy_retention.is_empty() || a.no_copy_retention;
    body.copy_retention = named.then(|| a.copy_retention.iter().flatten().cloned().collect());
    body
}

async fn set(s: &Session, a: Set) -> Outcome<()> {
    if s.common.dry_run {
        return preview(s, a, 5).await;
    }
    let body = body(s, &a).await?;
    let ask = match &a.group {
        Some(group) => routes::set_group_schedule(group, &body),
        None => routes::set_schedule(a.cluster.as_deref().unwrap_or_default(), &body),
    };
    let made = s.send(&ask).await?;
    s.show(&made)?;
    if !made.stop_nodes {
        note_missing_messages(s, made.cluster.as_deref()).await;
    }
    note(format!("next: mainstay schedule show {}", made.id));
    Ok(())
}

/// Warns if the engine backs up its messages only with a stop. The command has done its work, so a
/// failed lookup does not fail it.
async fn note_missing_messages(s: &Session, cluster: Option<&str>) {
    let Some(name) = cluster else { return };
    let Ok(cluster) = s.get(routes::show_cluster(name)).await else { return };
    let engines = s.list(routes::list_engines()).await.unwrap_or_default();
    let Some(engine) = engines.iter().find(|engine| engine.name == cluster.engine) else { return };
    if engine.capabilities.iter().any(|capability| capability == "stopped_backups") {
        note(format!(
            "warning: while {name} runs, the backups of this schedule have no messages; to include \
             them, add --stop-nodes, which stops all nodes for a short time for each backup"
        ));
    }
}

async fn preview(s: &Session, a: Set, count: u32) -> Outcome<()> {
    let body = body(s, &a).await?;
    let ask = match &a.group {
        Some(group) => routes::preview_group_schedule(group, &body),
        None => routes::preview_schedule(a.cluster.as_deref().unwrap_or_default(), &body),
    };
    let found = s.get(ask.with_query(&[("count", &count.to_string())])).await?;
    s.show(&found)?;
    if found.stop.is_none() && !a.stop_nodes {
        note_missing_messages(s, found.cluster.as_deref()).await;
    }
    Ok(())
}

async fn switch(
    s: &Session,
    route: fn(&str) -> Request<Schedule>,
    a: &ScheduleArgs,
    verb: &str,
) -> Outcome<()> {
    let schedule = find(s, a).await?;
    let would = format!("{verb} schedule {} of {}", schedule.name, owner(&schedule));
    if let Some(now) = s.at_once(route(&schedule.id), &would).await? {
        s.show(&now)?;
        name_others(s, a, &now).await?;
    }
    Ok(())
}

async fn remove(s: &Session, a: &ScheduleArgs) -> Outcome<()> {
    let schedule = find(s, a).await?;
    let would = format!("remove schedule {} of {}", schedule.name, owner(&schedule));
    if s.at_once(routes::remove_schedule(&schedule.id), &would).await?.is_some() {
        s.show(&schedule)?;
        note(format!(
            "schedule {} of {} removed; its backups are kept",
            schedule.name,
            owner(&schedule)
        ));
    }
    Ok(())
}

fn timing(s: &Schedule) -> String {
    // A server that knows no minutes names hours alone.
    let hours = s.hours.iter().filter_map(|hour| TimeOfDay::from_hour(*hour));
    let timing = Timing::from_times(
        s.days.iter().copied().collect(),
        s.times.iter().copied().chain(hours).collect(),
        &s.time_zone,
    );
    timing.map_or_else(|_| "never".into(), |timing| timing.to_string())
}

/// What is set of it, in words.
fn kept(r: &Retention) -> String {
    let mut rules = Vec::new();
    rules.extend(r.days.map(|d| pluralize(d, "day")));
    rules.extend(r.keep_last.map(|n| format!("the newest {n}")));
    rules.extend(r.gfs.map(|g| {
        format!(
            "{} hourly, {} daily, {} weekly, {} monthly, {} yearly",
            g.hourly, g.daily, g.weekly, g.monthly, g.yearly
        )
    }));
    rules.extend(r.max_bytes.map(|b| format!("the newest {}", crate::output::bytes(b))));
    if rules.is_empty() { "until deleted manually".into() } else { rules.join(", ") }
}

/// `local (7 days), far`: where copies are kept for less than their backup, how long.
fn places(s: &Schedule) -> String {
    let place = |name: &String| match s.copy_retention.get(name) {
        Some(days) => format!("{name} ({})", pluralize(*days, "day")),
        None => name.clone(),
    };
    s.storages.iter().map(place).collect::<Vec<_>>().join(", ")
}

impl Row for Schedule {
    const NONE: &'static str = "no schedules; create one with `mainstay schedule set CLUSTER`";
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
            format!("{}{stop}", timing(self)),
            kept(&self.retention),
            places(self),
            or_dash(self.next_runs.first().copied(), |t| in_zone(t, &self.time_zone)),
            or_dash(self.last_runs.first(), became),
        ]
    }
}

fn became(run: &ScheduleRun) -> String {
    format!("{} {}", local(run.at), result(run))
}

/// What became of a run: what its backup says, where there is one.
fn result(run: &ScheduleRun) -> String {
    run.backup_status.map_or_else(|| word(&run.status), |status| word(&status))
}

impl Show for Schedule {
    fn people(&self) -> String {
        let at = |time| in_zone(time, &self.time_zone);
        let next: Vec<_> = self.next_runs.iter().map(|t| at(*t)).collect();
        let mut fields = vec![
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("cluster or group", owner(self)),
            ("enabled", yes_no(self.enabled)),
            ("runs", timing(self)),
            ("retention", kept(&self.retention)),
            ("storages", places(self)),
            ("overlap", self.overlap.as_str().into()),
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
        fields.extend(self.waiting.clone().map(|why| ("waiting", why)));
        if self.last_runs.is_empty() {
            return card(&fields);
        }
        let row = |r: &ScheduleRun| {
            let why = r.reason.clone().unwrap_or_default();
            vec![
                local(r.at),
                result(r),
                r.backup.clone().or(r.group_backup.clone()).unwrap_or_else(|| "-".into()),
                why,
            ]
        };
        format!(
            "{}\n\n{}",
            card(&fields),
            grid(&["run", "result", "backup", "reason"], self.last_runs.iter().map(row))
        )
    }
}

fn of_preview(p: &SchedulePreview) -> String {
    p.group
        .as_ref()
        .map_or_else(|| p.cluster.clone().unwrap_or_default(), |group| format!("group {group}"))
}

impl Show for SchedulePreview {
    fn people(&self) -> String {
        let mut fields = vec![
            ("cluster or group", of_preview(self)),
            ("schedule", self.name.clone()),
            ("runs", self.sentence.clone()),
        ];
        fields.extend(self.in_a_year.as_ref().map(|y| {
            (
                "after one year",
                format!(
                    "{}, the oldest {} old",
                    pluralize(y.backups, "backup"),
                    pluralize(y.oldest_days, "day")
                ),
            )
        }));
        fields.extend(self.stop.clone().map(|stop| ("stop", stop)));
        let head = card(&fields);
        let runs = self
            .next_runs
            .iter()
            .zip(&self.on_the_wall)
            .map(|(at, wall)| vec![wall.clone(), local(*at)]);
        format!("{head}\n\n{}", grid(&[self.time_zone.as_str(), "this machine"], runs))
    }
}
