//! Alerts about disks that fill up.

use mainstay_model::{
    ActionKind, ClusterId, Message, ProjectId,
    alert::{AlertCondition, AlertKind},
    amount,
    threshold::{Threshold, Thresholds},
};
use mainstay_rpc::verbs::DiskStatus;

/// The alerts that [`conditions`] decides about, worst first.
pub const KINDS: [AlertKind; 3] =
    [AlertKind::DiskFull, AlertKind::DiskCritical, AlertKind::DiskFilling];

/// PostgreSQL needs this much to create its next WAL file.
const FULL_BYTES: u64 = 16 << 20;
/// An alert ends when the disk is this far below the threshold.
const MARGIN_PERCENT: f64 = 2.0;
/// Steady growth raises an alert if it fills the disk within these days. The alert ends at twice as
/// many.
const FORECAST_DAYS: f64 = 3.0;

/// The clusters and storages of a project on a disk.
#[derive(Debug, Clone, PartialEq)]
pub struct ProjectOnDisk {
    pub project: ProjectId,
    pub clusters: Vec<(ClusterId, String)>,
    pub storages: Vec<String>,
    /// The lowest thresholds of these clusters and storages.
    warning_percent: u64,
    critical_percent: u64,
}

impl ProjectOnDisk {
    /// Finds or adds the project's entry, and lowers its thresholds to these.
    pub fn find_or_insert<'a>(
        tenants: &'a mut Vec<ProjectOnDisk>,
        project: &ProjectId,
        thresholds: &Thresholds,
    ) -> &'a mut ProjectOnDisk {
        let index = tenants.iter().position(|t| &t.project == project).unwrap_or_else(|| {
            tenants.push(ProjectOnDisk {
                project: project.clone(),
                clusters: vec![],
                storages: vec![],
                warning_percent: 100,
                critical_percent: 100,
            });
            tenants.len() - 1
        });
        let tenant = &mut tenants[index];
        tenant.warning_percent =
            tenant.warning_percent.min(thresholds.get_or_default(Threshold::DiskPercent));
        tenant.critical_percent =
            tenant.critical_percent.min(thresholds.get_or_default(Threshold::DiskCriticalPercent));
        tenant
    }
}

pub struct DiskUsage {
    pub disk: DiskStatus,
    pub days_to_full: Option<f64>,
    /// Like `days_to_full`, but only from growth that has lasted for hours.
    pub steady_days_to_full: Option<f64>,
    /// Whether the disk answered at the latest measurement.
    pub is_known: bool,
    /// The projects that have data on the disk. Each gets its own alerts.
    pub tenants: Vec<ProjectOnDisk>,
}

/// Percentage of the space that users other than root can write to.
pub fn used_percent(disk: &DiskStatus) -> f64 {
    if disk.total_bytes == 0 {
        0.0
    } else {
        (1.0 - disk.free_bytes as f64 / disk.total_bytes as f64) * 100.0
    }
}

pub fn is_full(disk: &DiskStatus) -> bool {
    disk.total_bytes > 0 && disk.free_bytes < FULL_BYTES
}

pub fn describe_full_disk(disk: &DiskStatus) -> String {
    format!(
        "the disk {} is full; databases on it refuse writes or stop{}",
        disk.path.display(),
        advice(disk)
    )
}

fn advice(disk: &DiskStatus) -> String {
    let reserve = match disk.reserve_bytes {
        0 => String::new(),
        kept => format!(
            "{} frees {} of reserved space; then ",
            ActionKind::ReleaseDiskReserve.action(),
            amount::approximate_size(kept)
        ),
    };
    format!(": {reserve}delete data or backups on it, or enlarge the disk")
}

/// Returns the alerts for each project and disk. Only the worst kind is raised, but a milder alert
/// that is already open stays while it holds. `is_open` tells which alerts are open, as these end
/// at a lower value than they start. A disk that does not answer keeps its alerts.
pub fn conditions(
    disks: &[DiskUsage],
    is_open: impl Fn(AlertKind, &str) -> bool,
) -> Vec<AlertCondition> {
    let mut conditions = vec![];
    for (usage, tenant) in
        disks.iter().flat_map(|usage| usage.tenants.iter().map(move |t| (usage, t)))
    {
        let object = format!("{}:{}", tenant.project, usage.disk.path.display());
        let mut has_worse_alert = false;
        for kind in KINDS {
            let open = is_open(kind, &object);
            let holds =
                if usage.is_known { is_threshold_reached(kind, usage, tenant, open) } else { open };
            if holds && (open || !has_worse_alert) {
                conditions.push(condition(kind, usage, tenant, object.clone()));
            }
            has_worse_alert |= holds;
        }
    }
    conditions
}

/// Whether the alert of this kind holds. `DiskFilling` also holds if steady growth will fill the
/// disk soon. `open` says that the alert is open, which makes its threshold lower.
fn is_threshold_reached(
    kind: AlertKind,
    usage: &DiskUsage,
    tenant: &ProjectOnDisk,
    open: bool,
) -> bool {
    let threshold = match kind {
        AlertKind::DiskFull => return is_full(&usage.disk),
        AlertKind::DiskCritical => tenant.critical_percent,
        _ if is_full_soon(usage, open) => return true,
        _ => tenant.warning_percent,
    };
    used_percent(&usage.disk) >= threshold as f64 - if open { MARGIN_PERCENT } else { 0.0 }
}

fn is_full_soon(usage: &DiskUsage, open: bool) -> bool {
    usage
        .steady_days_to_full
        .is_some_and(|days| days <= if open { 2.0 * FORECAST_DAYS } else { FORECAST_DAYS })
}

fn condition(
    kind: AlertKind,
    usage: &DiskUsage,
    tenant: &ProjectOnDisk,
    object: String,
) -> AlertCondition {
    let path = usage.disk.path.display().to_string();
    let is_forecast =
        used_percent(&usage.disk) < tenant.warning_percent as f64 && is_full_soon(usage, true);
    let days = if is_forecast { usage.steady_days_to_full } else { usage.days_to_full };
    let left = days.map(describe_time_left).unwrap_or_default();
    let contents = describe_contents(tenant);
    let sentence = match kind {
        AlertKind::DiskFull => format!("{}. {contents}", describe_full_disk(&usage.disk)),
        AlertKind::DiskCritical => format!(
            "the disk {path} is more than {} % full{left}. When it is full, databases on it refuse writes or stop{}. {contents}",
            tenant.critical_percent,
            advice(&usage.disk)
        ),
        _ if is_forecast => {
            format!(
                "the disk {path} has grown for hours{left}; `mainstay disk list` shows what uses \
                 the space. {contents}"
            )
        }
        _ => format!(
            "the disk {path} is more than {} % full{left}; `mainstay disk list` shows what uses \
             the space. {contents}",
            tenant.warning_percent
        ),
    };
    let Message { text: sentence, actions, .. } =
        Message::quoting(sentence, &[ActionKind::ReleaseDiskReserve.action()]);
    AlertCondition {
        project: tenant.project.clone(),
        kind,
        object_kind: "disk".into(),
        object,
        object_name: path,
        cluster: None,
        cluster_name: None,
        clusters: tenant.clusters.iter().map(|(id, _)| id.clone()).collect(),
        sentence,
        actions,
    }
}

/// Says when the disk will be full. It is rounded, so that the sentence does not change all the
/// time.
fn describe_time_left(days: f64) -> String {
    match days {
        d if d < 1.0 / 24.0 => ", and will be full within an hour at the current rate".into(),
        d if d < 1.0 => ", and will be full within a day at the current rate".into(),
        d if d < 1.5 => ", and will be full in about a day at the current rate".into(),
        d => format!(", and will be full in about {d:.0} days at the current rate"),
    }
}

fn describe_contents(tenant: &ProjectOnDisk) -> String {
    let clusters: Vec<&str> = tenant.clusters.iter().map(|(_, name)| name.as_str()).collect();
    let list = |noun: &str, names: &[&str]| match names {
        [] => None,
        [one] => Some(format!("the {noun} {one}")),
        more => Some(format!("the {noun}s {}", more.join(", "))),
    };
    let storages: Vec<&str> = tenant.storages.iter().map(String::as_str).collect();
    let all: Vec<String> =
        list("cluster", &clusters).into_iter().chain(list("storage", &storages)).collect();
    format!("On it: {}", all.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn usage(used_percent: f64, thresholds: &[(&str, u64)]) -> DiskUsage {
        let mut held = Thresholds::default();
        thresholds.iter().for_each(|(name, value)| held.set(name, Some(*value)).unwrap());
        let free_bytes = ((100.0 - used_percent) * GIB as f64) as u64;
        let disk = DiskStatus {
            path: "/srv".into(),
            total_bytes: 100 * GIB,
            free_bytes,
            nodes: vec![],
            places: vec![],
            reserve_bytes: GIB,
        };
        let mut tenants = vec![];
        let shop = (ClusterId::new(), "shop".to_string());
        ProjectOnDisk::find_or_insert(&mut tenants, &ProjectId::new(), &held).clusters.push(shop);
        DiskUsage { disk, days_to_full: None, steady_days_to_full: None, is_known: true, tenants }
    }

    fn kinds(usage: DiskUsage, open: &[AlertKind]) -> Vec<AlertKind> {
        conditions(&[usage], |kind, _| open.contains(&kind)).into_iter().map(|c| c.kind).collect()
    }

    #[test]
    fn levels() {
        use AlertKind::{DiskCritical as Critical, DiskFilling as Filling, DiskFull as Full};
        for (used, open, holds) in [
            (79.9, vec![], vec![]),
            (80.0, vec![], vec![Filling]),
            (78.5, vec![Filling], vec![Filling]),
            (77.9, vec![Filling], vec![]),
            (96.0, vec![Filling], vec![Critical, Filling]),
            (100.0, vec![], vec![Full]),
            (100.0, vec![Filling, Critical], vec![Full, Critical, Filling]),
            (93.5, vec![Critical], vec![Critical]),
            (90.0, vec![Critical], vec![Filling]),
        ] {
            assert_eq!(kinds(usage(used, &[]), &open), holds, "{used} {open:?}");
        }
        assert_eq!(kinds(usage(70.0, &[("disk_percent", 60)]), &[]), [Filling]);
        assert_eq!(kinds(usage(97.0, &[("disk_critical_percent", 98)]), &[]), [Filling]);
    }

    #[test]
    fn steady_growth_raises_an_alert_below_the_threshold() {
        let growing = |days| DiskUsage { steady_days_to_full: Some(days), ..usage(40.0, &[]) };
        let filling = [AlertKind::DiskFilling];
        assert_eq!(kinds(growing(3.0), &[]), filling);
        assert_eq!(kinds(growing(3.1), &[]), []);
        assert_eq!(kinds(growing(6.0), &filling), filling);
        assert_eq!(kinds(growing(6.1), &filling), []);
        assert_eq!(kinds(DiskUsage { days_to_full: Some(0.1), ..usage(40.0, &[]) }, &[]), []);
        let sentence = conditions(&[growing(2.0)], |_, _| false).remove(0).sentence;
        assert!(
            sentence
                .starts_with("the disk /srv has grown for hours, and will be full in about 2 days"),
            "{sentence}"
        );
    }

    #[test]
    fn a_disk_that_does_not_answer_raises_and_ends_nothing() {
        let away = |used| DiskUsage { is_known: false, ..usage(used, &[]) };
        assert_eq!(kinds(away(100.0), &[]), []);
        assert_eq!(kinds(away(10.0), &[AlertKind::DiskFilling]), [AlertKind::DiskFilling]);
    }

    #[test]
    fn it_says_which_disk_how_long_and_what_to_type() {
        let said = |usage: DiskUsage| conditions(&[usage], |_, _| false).remove(0).sentence;
        let soon = said(DiskUsage { days_to_full: Some(2.6), ..usage(81.0, &[]) });
        assert!(
            soon.contains("/srv is more than 80 % full, and will be full in about 3 days"),
            "{soon}"
        );
        assert!(soon.ends_with("On it: the cluster shop"), "{soon}");
        assert!(said(usage(100.0, &[])).contains("/srv is full"));
        assert!(said(usage(100.0, &[])).contains("`mainstay disk release` frees 1GB"));
        assert!(!said(usage(81.0, &[])).contains("days"), "unknown is left out");
    }
}
