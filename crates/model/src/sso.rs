//! Single sign-on: the identity provider, the accounts that are linked to it, and the rights that
//! its groups give.

use crate::{Error, ProjectId, Result, Role, Time, UserId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long a single sign-on user keeps access after the identity provider last confirmed them.
pub const CONFIRMATION_HOURS: i64 = 12;
/// How often the identity provider is asked whether each single sign-on user is still valid.
pub const CHECK_SECONDS: i64 = 300;
/// How long a single sign-on user keeps access after a check at the identity provider first failed
/// for a reason other than an outage.
pub const GRACE_SECONDS: i64 = 2 * CHECK_SECONDS;
const MAX_RETURN_ADDRESS_BYTES: usize = 2000;

/// The OpenID Connect configuration. The client secret is stored separately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SsoSettings {
    /// The provider's name on the button of the sign-in page.
    pub name: String,
    /// The identity provider's issuer URL.
    pub issuer: String,
    /// Mainstay's client ID at the identity provider.
    pub client_id: String,
    /// The scopes to request besides `openid`, which is always requested.
    pub scopes: Vec<String>,
    /// The name of the OpenID Connect claim (a field of the user's data) that lists their groups.
    pub groups_claim: String,
    /// Certificates in PEM format that are trusted in addition to those of the system.
    pub ca: Option<String>,
    /// Whether single sign-on is required, so that passwords are refused.
    pub required: bool,
    /// The rights that the provider's groups give in Mainstay.
    pub mappings: Vec<GroupMapping>,
}

/// Grants a right to the members of a group at the identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMapping {
    /// The group's name at the identity provider.
    pub group: String,
    /// The right that the group's members get.
    pub grant: GroupGrant,
}

/// The right that a group at the identity provider gives: administrator of the installation, or a
/// role in one project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GroupGrant {
    Administrator,
    Member { project: ProjectId, role: Role },
}

/// The link between a Mainstay user and a person at the identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedAccount {
    /// The ID of the Mainstay user who signs in through the identity provider.
    pub user: UserId,
    /// The issuer URL of the identity provider that the person belongs to.
    pub issuer: String,
    /// The person's ID at the identity provider (the `sub` claim).
    pub subject: String,
    /// Microsoft Entra ID's tenant and object ID of the person. Unlike `subject` there, they are
    /// the same for all OAuth clients.
    #[serde(default)]
    pub object_id: Option<String>,
    /// The person's groups, as the provider last reported them.
    pub groups: Vec<String>,
    /// When the person last signed in through the identity provider.
    pub signed_in_at: Time,
    /// When the provider last confirmed the person. `None` after it has refused to.
    pub confirmed_at: Option<Time>,
    /// When the user loses access, because the checks of this person at the identity provider keep
    /// failing. A successful check clears it.
    #[serde(default)]
    pub grace_until: Option<Time>,
    /// Why the last check did not confirm the person.
    pub problem: Option<String>,
}

/// A user's rights in the installation and in each project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserRights {
    /// Whether the user administers the whole installation.
    pub administrator: bool,
    /// The user's role in each project.
    pub roles: BTreeMap<ProjectId, Role>,
}

impl GroupGrant {
    /// The project that the grant applies to. `None` means the whole installation.
    pub fn project(&self) -> Option<&ProjectId> {
        match self {
            GroupGrant::Administrator => None,
            GroupGrant::Member { project, .. } => Some(project),
        }
    }
}

impl GroupMapping {
    /// Whether the mapping applies to this group of a user. Some providers name a group by its
    /// path. So `dba` also matches `/dba`, but not `/sales/dba`, which other people may manage.
    fn matches(&self, group: &str) -> bool {
        group == self.group || group.strip_prefix('/') == Some(self.group.as_str())
    }
}

impl SsoSettings {
    /// The rights that a user gets from their groups at the identity provider. Empty if the account
    /// belongs to another issuer than the configured one.
    pub fn mapped_rights(&self, account: &LinkedAccount) -> UserRights {
        if account.issuer != self.issuer {
            return UserRights::default();
        }
        self.rights_of_groups(&account.groups)
    }

    /// The rights that these groups of the current provider give.
    pub fn rights_of_groups(&self, groups: &[String]) -> UserRights {
        let mut rights = UserRights::default();
        for mapping in
            self.mappings.iter().filter(|mapping| groups.iter().any(|group| mapping.matches(group)))
        {
            match &mapping.grant {
                GroupGrant::Administrator => rights.administrator = true,
                GroupGrant::Member { project, role } => rights.grant(project.clone(), *role),
            }
        }
        rights
    }
}

impl LinkedAccount {
    /// When the user's sessions and tokens stop working, unless the provider confirms the person
    /// again.
    pub fn confirmed_until(&self) -> Option<Time> {
        let until = self.confirmed_at?.plus_seconds(CONFIRMATION_HOURS * 3600);
        Some(self.grace_until.map_or(until, |grace| grace.min(until)))
    }

    /// Whether the identity provider has confirmed the person within the last `CONFIRMATION_HOURS`.
    pub fn is_confirmed(&self, now: Time) -> bool {
        self.confirmed_until().is_some_and(|until| now < until)
    }
}

impl UserRights {
    /// Grants a role in a project. If the user has a role there already, the higher one stays.
    pub fn grant(&mut self, project: ProjectId, role: Role) {
        let current_role = self.roles.entry(project).or_insert(role);
        *current_role = role.max(*current_role);
    }

    /// Whether the user is an administrator, or has at least the role `needed` in the project.
    pub fn covers(&self, project: &ProjectId, needed: Role) -> bool {
        self.administrator || self.roles.get(project).is_some_and(|role| role.covers(needed))
    }

    /// Whether the user is no administrator and has no role in any project.
    pub fn is_empty(&self) -> bool {
        !self.administrator && self.roles.is_empty()
    }
}

/// Checks the page to open after a sign-in. Browsers read `\` as `/` and skip tabs and line breaks,
/// so these could hide another site.
pub fn check_return_address(path: &str) -> Result<()> {
    let is_own = path.starts_with('/')
        && !path.starts_with("//")
        && !path.contains(|c: char| c == '\\' || c.is_control());
    if is_own && path.len() <= MAX_RETURN_ADDRESS_BYTES {
        return Ok(());
    }
    let why = format!(
        "the return address must be a path of this dashboard with at most {MAX_RETURN_ADDRESS_BYTES} bytes, such as /p/default"
    );
    Err(Error::invalid("next", why))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ISSUER: &str = "https://login.example";

    fn account(groups: &[&str]) -> LinkedAccount {
        LinkedAccount {
            user: UserId::new(),
            issuer: ISSUER.into(),
            subject: "1".into(),
            object_id: None,
            groups: groups.iter().map(|group| group.to_string()).collect(),
            signed_in_at: Time(0),
            confirmed_at: Some(Time(0)),
            grace_until: None,
            problem: None,
        }
    }

    #[test]
    fn the_highest_role_of_the_matching_groups_counts() {
        let project = ProjectId::new();
        let member = |group: &str, role| GroupMapping {
            group: group.into(),
            grant: GroupGrant::Member { project: project.clone(), role },
        };
        let administrator =
            GroupMapping { group: "/it/root".into(), grant: GroupGrant::Administrator };
        let settings = SsoSettings {
            name: "Example".into(),
            issuer: ISSUER.into(),
            client_id: "mainstay".into(),
            scopes: vec![],
            groups_claim: "groups".into(),
            ca: None,
            required: false,
            mappings: vec![
                member("dba", Role::Admin),
                member("staff", Role::Viewer),
                administrator,
            ],
        };
        for (groups, role, is_administrator) in [
            (vec![], None, false),
            (vec!["staff"], Some(Role::Viewer), false),
            (vec!["staff", "/dba"], Some(Role::Admin), false),
            (vec!["/sales/dba", "/dba/interns", "DBA", "root", "it/root"], None, false),
            (vec!["/it/root"], None, true),
        ] {
            let rights = settings.mapped_rights(&account(&groups));
            assert_eq!(
                (rights.roles.get(&project).copied(), rights.administrator),
                (role, is_administrator),
                "{groups:?}"
            );
        }
        let elsewhere = LinkedAccount {
            issuer: "https://other.example".into(),
            ..account(&["dba", "/it/root"])
        };
        assert!(settings.mapped_rights(&elsewhere).is_empty());
    }

    #[test]
    fn a_confirmation_expires() {
        let end = Time(0).plus_seconds(CONFIRMATION_HOURS * 3600);
        assert!(account(&[]).is_confirmed(end.plus_seconds(-1)));
        assert!(!account(&[]).is_confirmed(end));
        assert!(!LinkedAccount { confirmed_at: None, ..account(&[]) }.is_confirmed(Time(0)));
    }

    #[test]
    fn a_grace_period_never_extends_a_confirmation() {
        let end = Time(0).plus_seconds(CONFIRMATION_HOURS * 3600);
        let until = |grace: Time| {
            LinkedAccount { grace_until: Some(grace), ..account(&[]) }.confirmed_until()
        };
        assert_eq!(until(Time(1)), Some(Time(1)));
        assert_eq!(until(end.plus_seconds(1)), Some(end));
    }

    #[test]
    fn a_return_address_stays_on_this_site() {
        for own in ["/", "/p/default/clusters?q=a%20b#top"] {
            assert_eq!(check_return_address(own), Ok(()), "{own}");
        }
        let long = format!("/{}", "a".repeat(MAX_RETURN_ADDRESS_BYTES));
        for bad in [
            "",
            "https://other.example",
            "//other.example",
            "/\\other.example",
            "/\t/other.example",
            "javascript:1",
            &long,
        ] {
            assert_eq!(
                check_return_address(bad).unwrap_err().field.as_deref(),
                Some("next"),
                "{bad:?}"
            );
        }
    }
}
