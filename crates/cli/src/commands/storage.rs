//! `mainstay storage …`

use crate::{
    args::storage::{self, LocationArgs, SetStorage, StorageVerb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, bytes, card, grid, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    AddStorage, PatchStorage, PostponedRead, Storage, StorageCheck, StorageReads, StorageTraffic,
    UndeleteStorage, output::StorageRepair, routes,
};
use mainstay_model::{
    Secret, amount,
    backup::{Check, LastHealthCheck},
    storage_limits, text,
};
use std::path::PathBuf;

pub(crate) async fn run(s: &Session, verb: StorageVerb) -> Outcome {
    match verb {
        StorageVerb::Add(a) => add(s, *a).await?,
        StorageVerb::List => s.show(&s.list(routes::list_storages()).await?)?,
        StorageVerb::Show(a) => s.show(&s.get(routes::show_storage(&a.storage)).await?)?,
        StorageVerb::Check(a) => return check(s, &a.storage).await,
        StorageVerb::Set(a) => set(s, *a).await?,
        StorageVerb::Rekey(a) => rekey(s, &a.storage).await?,
        StorageVerb::Repair(a) => repair(s, &a.storage).await?,
        StorageVerb::Undelete(a) => {
            return undelete(s, &a.storage, input::moment("--as-of", a.as_of)?).await;
        }
        StorageVerb::Use(a) => return super::offsite::use_storage(s, a).await,
        StorageVerb::Retire(a) => return super::offsite::retire(s, &a.storage).await,
        StorageVerb::Remove(a) => remove(s, &a.storage).await?,
    }
    Ok(Exit::Done)
}

/// What the server is asked to add; files are read here, where the person is.
pub fn body(name: String, place: LocationArgs) -> Result<AddStorage, Failure> {
    Ok(AddStorage {
        name,
        kind: place.kind.to_lowercase(),
        region: place.region,
        offsite: None,
        path: place.path,
        endpoint: place.endpoint,
        bucket: place.bucket,
        prefix: place.prefix,
        access_key: place.access_key,
        secret_key: word(place.secret_key_file)?,
        session_token: word(place.session_token_file)?,
        s3_region: place.s3_region,
        path_style: place.path_style,
        ca: input::optional(place.ca_file)?,
        host: place.host,
        port: place.port,
        user: place.user,
        repository: place.repository,
        host_key: place.host_key,
        ssh_key: input::optional(place.ssh_key_file)?.map(Secret::new),
        password: input::secret(place.password_file.as_deref())?,
        bandwidth: place.bandwidth.as_deref().map(rate).transpose()?,
        parallel: place.parallel,
        read_budget: None,
    })
}

fn rate(text: &str) -> Result<u64, Failure> {
    amount::parse_rate(text).map_err(|e| Failure::usage(format!("--bandwidth: {}", e.message)))
}

fn number(text: &str) -> Result<u32, Failure> {
    text.parse().map_err(|_| {
        Failure::usage(format!(
            "--parallel: \"{text}\" is neither a number nor {}",
            storage_limits::NO_LIMIT
        ))
    })
}

fn read_budget(text: Option<&str>) -> Result<Option<Option<u32>>, Failure> {
    let refuse = |text: &str| {
        Failure::usage(format!(
            "--read-budget: \"{text}\" is neither a number of full reads a month nor none"
        ))
    };
    text.map(|text| limit(text, |text| text.parse().map_err(|_| refuse(text)))).transpose()
}

/// A limit, or that there is none any more.
fn limit<T>(text: &str, read: impl Fn(&str) -> Result<T, Failure>) -> Result<Option<T>, Failure> {
    if text == storage_limits::NO_LIMIT { Ok(None) } else { read(text).map(Some) }
}

async fn set(s: &Session, a: SetStorage) -> Outcome<()> {
    let body = PatchStorage {
        bandwidth: a.bandwidth.as_deref().map(|text| limit(text, rate)).transpose()?,
        parallel: a.parallel.as_deref().map(|text| limit(text, number)).transpose()?,
        read_budget: read_budget(a.read_budget.as_deref())?,
        access_key: a.access_key,
        secret_key: word(a.secret_key_file)?,
        session_token: word(a.session_token_file)?,
        ca: input::optional(a.ca_file)?,
        host_key: a.host_key,
        ssh_key: input::optional(a.ssh_key_file)?.map(Secret::new),
        password: input::secret(a.password_file.as_deref())?,
        region: a.region.map(|label| Some(label).filter(|l| l != storage_limits::NO_LIMIT)),
        offsite: a.offsite,
    };
    if serde_json::to_value(&body).is_ok_and(|b| b == serde_json::json!({})) {
        return Err(Failure::usage(
            "nothing to change: use --bandwidth, --parallel, --read-budget, --region, --offsite, or options with new credentials; see \
             `mainstay storage set --help`",
        ));
    }
    let logs_in_otherwise =
        [&body.access_key, &body.ca, &body.host_key].iter().any(|v| v.is_some());
    let logs_in_otherwise =
        logs_in_otherwise || body.secret_key.is_some() || body.ssh_key.is_some();
    if let Some(storage) = s
        .at_once(routes::set_storage(&a.storage, &body), &format!("change storage {}", a.storage))
        .await?
    {
        s.show(&storage)?;
        if logs_in_otherwise {
            let project = s.common.project.as_deref().unwrap_or("default");
            note(format!(
                "existing recovery kits contain the old credentials of {}; to create a new one: \
                 mainstay project recovery-key {project} --file recovery.kit --with-storages",
                a.storage
            ));
            if project == "default" {
                note(
                    "so does the control-plane kit; an administrator creates a new one with: mainstay backup control-plane --save-kit FILE",
                );
            }
        }
    }
    Ok(())
}

/// An access key's secret has no spaces.
fn word(file: Option<PathBuf>) -> Result<Option<Secret>, Failure> {
    let Some(file) = file else { return Ok(None) };
    let text = input::read(&file)?;
    let line = text::single_line(&text).map_err(|e| input::about(&file, &e))?;
    Ok(Some(Secret::new(line.trim())))
}

/// How a row of a check ended, in a word.
fn verdict(check: &Check) -> String {
    match (check.ok, check.optional) {
        (true, _) => "yes".into(),
        (false, true) => "not available".into(),
        (false, false) => "no".into(),
    }
}

/// For a table: `show` has the reason.
fn checked(last: Option<&LastHealthCheck>) -> String {
    last.map_or("-".into(), |l| if l.ok { "healthy".into() } else { "unhealthy".into() })
}

fn looked(last: Option<&LastHealthCheck>) -> String {
    match last {
        None => "not checked yet".into(),
        Some(l) if l.ok => format!("healthy at {}", local(l.at)),
        Some(l) => {
            let bad = l.rows.iter().find(|r| r.failed());
            format!(
                "unhealthy at {}{}",
                local(l.at),
                bad.map(|r| format!(": {}: {}", r.name, r.detail)).unwrap_or_default()
            )
        }
    }
}

async fn add(s: &Session, a: storage::AddStorage) -> Outcome<()> {
    let body = AddStorage {
        offsite: a.offsite,
        read_budget: read_budget(a.read_budget.as_deref())?,
        ..body(a.name, a.place)?
    };
    let would = format!("add storage {}", body.name);
    if let Some(storage) = s.at_once(routes::add_storage(&body), &would).await? {
        s.show(&storage)?;
        // A typing error, or a disk that is not mounted, looks just like this.
        let made = |r: &Check| r.name == "directory_created";
        if storage.last_check.as_ref().is_some_and(|last| last.rows.iter().any(made)) {
            note(
                "the directory did not exist and was created. Is the path right, and is the disk mounted? If not, remove this storage and add it again",
            );
        }
        note_next_steps(s, &storage).await;
    }
    Ok(())
}

async fn note_next_steps(s: &Session, storage: &Storage) {
    let name = &storage.name;
    if !storage.offsite {
        return note(format!("next: mainstay backup create CLUSTER --storage {name}"));
    }
    note(format!(
        "existing recovery kits cannot reach {name}, so save them again: {}",
        kit_commands(s)
    ));
    // The storage was added, so a list that cannot be read must not fail the command.
    if s.list(routes::list_clusters()).await.is_ok_and(|clusters| clusters.is_empty()) {
        return note(format!("new clusters store their backups in {name} too"));
    }
    note(format!("existing clusters store nothing in {name} until you run the next command"));
    note(format!("next: mainstay storage use {name}"));
}

/// The storages of the project `default` also hold Mainstay's own backups, which have a kit of
/// their own.
fn kit_commands(s: &Session) -> String {
    let project = s.common.project.as_deref().unwrap_or("default");
    let of_project =
        format!("`mainstay project recovery-key {project} --file recovery.kit --with-storages`");
    match project {
        "default" => format!(
            "{of_project}, and as an administrator `mainstay backup control-plane --save-kit FILE`"
        ),
        _ => of_project,
    }
}

async fn check(s: &Session, name: &str) -> Outcome {
    let ask = routes::check_storage(name);
    let Some(report) = s.unchecked(ask, &format!("check storage {name}")).await? else {
        return Ok(Exit::Done);
    };
    s.show(&report)?;
    match report.rows.iter().find(|r| r.failed()) {
        None if report.ok => Ok(Exit::Done),
        bad => {
            let why = bad
                .map_or("the storage is unhealthy".into(), |r| format!("{}: {}", r.name, r.detail));
            Err(Failure::new(Exit::Failed, format!("storage {name} failed the check: {why}")))
        }
    }
}

async fn rekey(s: &Session, name: &str) -> Outcome<()> {
    let before = s.get(routes::show_storage(name)).await?;
    if s.perform(routes::rekey_storage(name)).await?.is_some() {
        s.show(&s.get(routes::show_storage(before.name.as_str())).await?)?;
        note(format!(
            "existing backups are in storage {}-edition-{} until they expire",
            before.name, before.edition
        ));
        note(format!("next: mainstay backup create CLUSTER --storage {}", before.name));
    }
    Ok(())
}

async fn repair(s: &Session, name: &str) -> Outcome<()> {
    let Some(done) = s.result(routes::repair_storage(name)).await? else { return Ok(()) };
    s.show(&done.summary)
}

async fn undelete(s: &Session, name: &str, as_of: Option<String>) -> Outcome {
    let Some(done) = s.result(routes::undelete_storage(name, &UndeleteStorage { as_of })).await?
    else {
        return Ok(Exit::Done);
    };
    match done.objects {
        0 => note(
            "no object of that time was missing or changed; if backups are still missing, use an earlier time",
        ),
        objects => note(format!(
            "{} came back; next: mainstay backup verify BACKUP",
            text::pluralize(objects as usize, "object")
        )),
    }
    check(s, name).await
}

async fn remove(s: &Session, name: &str) -> Outcome<()> {
    let storage = s.get(routes::show_storage(name)).await?;
    let removed =
        s.at_once(routes::remove_storage(name), &format!("remove storage {name}")).await?;
    if removed.is_some() {
        s.show(&storage)?;
        note(format!(
            "storage {} removed; the files in {} were not deleted",
            storage.name, storage.location
        ));
    }
    Ok(())
}

impl Row for Storage {
    const NONE: &'static str = "no backup storages";
    const HEADER: &'static [&'static str] =
        &["name", "kind", "region", "off-site", "location", "added", "last check"];
    fn cells(&self) -> Vec<String> {
        let region = self.region.clone().unwrap_or_else(|| "-".into());
        let health = checked(self.last_check.as_ref());
        vec![
            self.name.clone(),
            self.kind.clone(),
            region,
            yes_no(self.offsite),
            self.location.clone(),
            local(self.created_at),
            health,
        ]
    }
}

impl Show for Storage {
    fn people(&self) -> String {
        let rows = [
            ("name", self.name.clone()),
            ("id", self.id.clone()),
            ("kind", self.kind.clone()),
            ("region", self.region.clone().unwrap_or_else(|| "-".into())),
            ("location", self.location.clone()),
            ("off-site", yes_no(self.offsite)),
            ("new backups", takes_backups(self)),
            ("bandwidth", self.bandwidth.map_or("no limit".into(), amount::format_rate)),
            ("parallel backups", self.parallel.map_or("no limit".into(), |n| n.to_string())),
            (
                "read budget",
                self.read_budget.map_or("no limit".into(), |n| {
                    format!("{} a month", text::pluralize(n as usize, "full read"))
                }),
            ),
            ("added", local(self.created_at)),
            ("last check", looked(self.last_check.as_ref())),
        ];
        let usage = self.traffic.iter().flat_map(traffic).chain(self.reads.iter().flat_map(reads));
        card(&rows.into_iter().chain(usage).collect::<Vec<_>>())
    }
}

fn takes_backups(storage: &Storage) -> String {
    match storage.as_of {
        Some(time) => {
            format!("no: it shows the bucket as of {}, until `storage undelete`", local(time))
        }
        None if storage.rekeyed => {
            "no: after `storage rekey`, it only keeps its existing backups".into()
        }
        None => "yes".into(),
    }
}

fn traffic(t: &StorageTraffic) -> Vec<(&'static str, String)> {
    let mut rows = vec![
        ("traffic since", local(t.since)),
        ("sent", bytes(t.sent_bytes)),
        ("received", bytes(t.received_bytes)),
    ];
    if let (Some(writes), Some(reads), Some(deletes)) =
        (t.write_requests, t.read_requests, t.delete_requests)
    {
        rows.push(("requests", format!("{writes} write or list, {reads} read, {deletes} delete")));
    }
    rows.push((
        "last 31 days",
        format!("{} sent, {} received", bytes(t.month_sent_bytes), bytes(t.month_received_bytes)),
    ));
    rows
}

fn reads(r: &StorageReads) -> Vec<(&'static str, String)> {
    let scrubs = text::pluralize(r.scrubs as usize, "scrub");
    let tests = text::pluralize(r.restore_tests as usize, "restore test");
    let mut rows = vec![
        (
            "expected reads",
            format!(
                "about {} a month for scrubs and restore tests, besides reading new data back",
                bytes(r.expected_bytes)
            ),
        ),
        (
            "used reads",
            format!("about {} in the last 31 days, by {scrubs} and {tests}", bytes(r.used_bytes)),
        ),
    ];
    let until = |read: &PostponedRead| {
        format!(
            "{} until {}",
            read.cluster,
            read.until.map_or("the budget is raised".into(), local)
        )
    };
    for (label, postponed) in
        [("postponed scrubs", &r.postponed_scrubs), ("postponed tests", &r.postponed_restore_tests)]
    {
        if !postponed.is_empty() {
            rows.push((label, postponed.iter().map(until).collect::<Vec<_>>().join(", ")));
        }
    }
    rows
}

impl Show for StorageCheck {
    fn people(&self) -> String {
        let rows = grid(
            &["check", "passed", "detail"],
            self.rows.iter().map(|r| vec![r.name.clone(), verdict(r), r.detail.clone()]),
        );
        let space = format!(
            "{} free of {}",
            or_dash(self.free_bytes, bytes),
            or_dash(self.total_bytes, bytes)
        );
        format!(
            "{}\n\n{rows}",
            card(&[
                ("storage", self.storage.clone()),
                ("healthy", yes_no(self.ok)),
                ("space", space)
            ])
        )
    }
}

impl Show for StorageRepair {
    fn people(&self) -> String {
        if self.damaged_files.is_empty() && self.repaired.is_empty() && self.repaired_wal_parts == 0
        {
            return "All data was read. No damage was found.".into();
        }
        let list = |all: &[String]| if all.is_empty() { "none".into() } else { all.join(", ") };
        let files =
            (!self.damaged_files.is_empty()).then(|| ("damaged files", list(&self.damaged_files)));
        let backups: Vec<String> = self.repaired.iter().map(ToString::to_string).collect();
        let repaired = [
            ("repaired backups", list(&backups)),
            ("repaired parts of WAL archives", self.repaired_wal_parts.to_string()),
        ];
        let found = card(&files.into_iter().chain(repaired).collect::<Vec<_>>());
        format!("{found}\n\nAll backups and WAL archives in the storage are good now.")
    }
}
