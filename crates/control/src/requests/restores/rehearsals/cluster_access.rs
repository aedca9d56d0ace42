//! Lists who can connect to each cluster for a rehearsal's report: the allow-list, the TLS rule
//! and the database users.

use crate::{
    App,
    plan::monitoring::connections::{HostConnections, last_login},
    services::clusters::gateways,
};
use mainstay_model::{
    AllowEntry, Result, Time, allow_list,
    cluster::Cluster,
    credentials::Accounts,
    db_user::{DbAccess, DbAccount, DbUser},
    markdown,
};
use mainstay_store::{self as store, Store};

const SCOPE: &str = "These are the database users that Mainstay manages, besides its own accounts \
    for administration and replication. Logins and grants that were made in a database itself, \
    for example with SQL, are not listed.";
const ATTACHED: &str = "Mainstay only backs this cluster up, and does not know who can connect.";

/// What the gateways of a cluster have recorded. The default is that nothing is known.
#[derive(Default)]
struct Logins {
    reports: Vec<HostConnections>,
    have_all_answered: bool,
}

/// Without a `running` Mainstay, the last logins are unknown: no backup has them.
pub(super) async fn describe(
    database: &Store,
    running: Option<&App>,
    as_of: Time,
) -> Result<String> {
    let clusters = store::clusters::all_alive(&mut *database.read().await?).await?;
    let projects = store::projects::list(&mut *database.read().await?).await?;
    let mut paragraphs = vec![SCOPE.to_string()];
    for project in &projects {
        for cluster in clusters.iter().filter(|cluster| cluster.project == project.id) {
            let name = format!("{}/{}", project.name, cluster.name);
            paragraphs.push(format!("### {}", markdown::escape(&name)));
            if cluster.setup.attached {
                paragraphs.push(ATTACHED.into());
                continue;
            }
            paragraphs.push(describe_network(cluster));
            let logins = load_logins(running, cluster).await.unwrap_or_default();
            let mut conn = database.read().await?;
            let accounts = store::accounts::get(&mut conn, database.sealer(), &cluster.id).await;
            paragraphs.push(match accounts {
                Ok(accounts) => list_users(cluster, &accounts, &logins, as_of),
                Err(e) => format!("**Database users unknown:** {}", markdown::escape(&e.message)),
            });
        }
    }
    Ok(paragraphs.join("\n\n"))
}

async fn load_logins(running: Option<&App>, cluster: &Cluster) -> Option<Logins> {
    let (reports, warnings) = gateways::connections(running?, &cluster.id).await.ok()?;
    Some(Logins { reports, have_all_answered: warnings.is_empty() })
}

fn describe_network(cluster: &Cluster) -> String {
    let endpoint = &cluster.read_write;
    let reach = if endpoint.is_local() { ", on loopback" } else { "" };
    let tls = if cluster.setup.require_tls { "required" } else { "not required" };
    let describe = |entry: &AllowEntry| match entry.note.as_str() {
        "" => entry.cidr.to_string(),
        note => format!("{} ({note})", entry.cidr),
    };
    let entries: Vec<String> = cluster.allow_list.iter().map(describe).collect();
    let entries = entries.join(", ");
    let allowed = if entries.is_empty() {
        "empty, so any address is allowed".to_string()
    } else if allow_list::is_open_at(&cluster.allow_list, &endpoint.host) {
        format!("open to the whole internet: {entries}")
    } else {
        entries
    };
    format!(
        "- Endpoint: {}{reach}\n- TLS: {tls}\n- Allow-list: {}",
        markdown::escape(&endpoint.to_string()),
        markdown::escape(&allowed)
    )
}

fn list_users(cluster: &Cluster, accounts: &Accounts, logins: &Logins, as_of: Time) -> String {
    let own = DbUser::new(accounts.user.user.clone(), DbAccess::Owner, cluster.created_at);
    let own = DbAccount::new(own, accounts.user.password.clone());
    let own_login = describe_last_login(logins, &own);
    let own_row = [
        own.user.name.as_str(),
        "the cluster's own user",
        "-",
        "enabled",
        "never",
        own_login.as_str(),
    ];
    let mut rows = vec![own_row.map(String::from)];
    for account in &accounts.users {
        let user = &account.user;
        let scopes = [user.databases.as_slice(), user.keys.as_slice()].concat();
        rows.push([
            user.name.clone(),
            describe_access(user),
            if scopes.is_empty() { "-".into() } else { scopes.join(", ") },
            describe_state(user, as_of),
            user.expires_at.map_or_else(|| "never".into(), Time::format_utc),
            describe_last_login(logins, account),
        ]);
    }
    let header = ["database user", "access", "limited to", "state", "expires", "last login"];
    markdown::table(header, &rows)
}

fn describe_last_login(logins: &Logins, account: &DbAccount) -> String {
    let last = last_login(&logins.reports, account);
    match (last.recorded, last.is_certain && logins.have_all_answered) {
        (Some((at, address)), true) => format!("{} from {address}", at.format_utc()),
        (Some((at, address)), false) => format!("{} from {address}, or later", at.format_utc()),
        (None, true) => "none recorded".into(),
        (None, false) => "unknown".into(),
    }
}

fn describe_access(user: &DbUser) -> String {
    let access = if user.keeps_grants {
        "the grants that it was imported with"
    } else if user.is_consumer {
        "consume"
    } else {
        user.access.as_str()
    };
    if user.binary_log { format!("{access}, and the binary log") } else { access.into() }
}

fn describe_state(user: &DbUser, as_of: Time) -> String {
    if user.disabled {
        return "disabled".into();
    }
    if user.has_expired(as_of) {
        return "expired, not disabled yet".into();
    }
    match user.old_password_until {
        Some(until) if until > as_of => {
            format!("enabled; the old password works until {}", until.format_utc())
        }
        Some(_) => "enabled; the old password could not be removed yet".into(),
        None => "enabled".into(),
    }
}
