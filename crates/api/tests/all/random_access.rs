//! Gives, passes on and removes access at random. After each change of rights, exactly those tokens
//! and links must work that a small model expects.

use crate::{
    departures::{link_secret, text, token_works},
    people::{self, Browser, PASSWORD},
    support::{Served, serve},
};
use mainstay_control::requests::people::link_info;
use mainstay_model::Role;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};

const PROJECTS: [&str; 2] = ["default", "lab"];
const NAMES: [&str; 3] = ["bob", "carol", "dave"];
const STEPS: usize = 200;

struct Person {
    administrator: bool,
    disabled: bool,
    roles: [Option<Role>; 2],
    cookie: String,
}

impl Person {
    fn has(&self, project: usize, role: Role) -> bool {
        !self.disabled && (self.administrator || self.roles[project] >= Some(role))
    }
}

/// Projects and people are indexes into [`PROJECTS`] and [`NAMES`].
#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Token {
        project: usize,
        role: Role,
    },
    /// `to` is `None` for a stranger.
    Invitation {
        project: usize,
        role: Role,
        to: Option<usize>,
    },
    Password {
        of: usize,
    },
}

#[derive(Debug)]
struct Credential {
    kind: Kind,
    id: String,
    secret: String,
    creator: usize,
    /// The index of the token that has created it.
    through: Option<usize>,
    works: bool,
}

struct Walk<'a> {
    s: &'a Served,
    /// Stays an administrator and an owner of both projects.
    ada: Browser<'a>,
    rng: StdRng,
    people: Vec<Person>,
    credentials: Vec<Credential>,
}

impl Walk<'_> {
    fn any_role(&mut self) -> Role {
        if self.rng.random_bool(0.6) { Role::Owner } else { Role::ALL[self.rng.random_range(0..3)] }
    }

    /// Picks a working credential of a wanted kind.
    fn pick(&mut self, is_wanted: impl Fn(Kind) -> bool) -> Option<usize> {
        let fits = |i: &usize| self.credentials[*i].works && is_wanted(self.credentials[*i].kind);
        let all: Vec<usize> = (0..self.credentials.len()).filter(fits).collect();
        if all.is_empty() { None } else { Some(all[self.rng.random_range(0..all.len())]) }
    }

    fn end(&mut self, ends: impl Fn(&Credential) -> bool) {
        for credential in &mut self.credentials {
            credential.works &= !ends(credential);
        }
    }

    async fn join(&self, who: usize) -> Person {
        let cookie = people::member(&self.ada, "default", NAMES[who], "owner").await.cookie;
        Person { administrator: false, disabled: false, roles: [Some(Role::Owner), None], cookie }
    }

    /// Returns the cookie of an enabled person, who signs in again if the session has ended.
    async fn cookie(&mut self, who: usize) -> String {
        let old = self.people[who].cookie.clone();
        if self.s.send("GET", "/me", None, None, &[("cookie", old.as_str())]).await.status() != 200
        {
            self.people[who].cookie = people::sign_in(self.s, NAMES[who]).await.cookie;
        }
        self.people[who].cookie.clone()
    }

    /// A person or a token tries to create a credential.
    async fn give(&mut self, who: usize, project: usize) {
        let role = self.any_role();
        let other = self.rng.random_range(0..NAMES.len());
        let kind = match self.rng.random_range(0..7) {
            0..=2 => Kind::Token { project, role },
            3 => Kind::Invitation { project, role, to: None },
            4 => Kind::Invitation { project, role, to: Some(other) },
            _ => Kind::Password { of: other },
        };
        let name = PROJECTS[project];
        let (path, body) = match kind {
            Kind::Token { .. } => {
                (format!("/tokens?project={name}"), json!({ "name": "script", "role": role }))
            }
            Kind::Invitation { to, .. } => {
                let stranger = format!("stranger{}", self.credentials.len());
                let email = format!("{}@db.example", to.map_or(stranger.as_str(), |to| NAMES[to]));
                (format!("/projects/{name}/invitations"), json!({ "email": email, "role": role }))
            }
            Kind::Password { of } => (format!("/users/{}/password-link", NAMES[of]), json!({})),
        };
        let needs_administrator = matches!(kind, Kind::Password { .. });
        let token = self.pick(|kind| kind == Kind::Token { project, role: Role::Owner });
        let through = if self.rng.random_bool(0.5) { token } else { None };
        let (answer, creator, may) = match through {
            Some(i) => {
                let token = &self.credentials[i];
                let answer = self.s.send("POST", &path, Some(&token.secret), Some(body), &[]).await;
                (answer, token.creator, !needs_administrator)
            }
            None if self.people[who].disabled => return,
            None => {
                let cookie = self.cookie(who).await;
                let headers = [("cookie", cookie.as_str()), ("x-mainstay-csrf", "1")];
                let answer = self.s.send("POST", &path, None, Some(body), &headers).await;
                let person = &self.people[who];
                let is_owner = person.has(project, Role::Owner);
                (answer, who, if needs_administrator { person.administrator } else { is_owner })
            }
        };
        println!("{creator} creates {kind:?} through {through:?}: {}", answer.status());
        assert_eq!(answer.status() == 201, may);
        if !may {
            return;
        }
        let made: Value = answer.json().await.unwrap();
        let secret = made["token"].as_str().map_or_else(|| link_secret(&made), String::from);
        // A new link replaces the one for the same person.
        self.end(|old| match (old.kind, kind) {
            (Kind::Invitation { project: a, to: Some(x), .. }, Kind::Invitation { to, .. }) => {
                a == project && Some(x) == to
            }
            (Kind::Password { .. }, _) => old.kind == kind,
            _ => false,
        });
        let id = text(&made["id"]);
        self.credentials.push(Credential { kind, id, secret, creator, through, works: true });
    }

    async fn set_role(&mut self, who: usize, project: usize, new: Option<Role>) {
        println!("{who} gets {new:?} in {project}");
        let old = std::mem::replace(&mut self.people[who].roles[project], new);
        let members = format!("/projects/{}/members", PROJECTS[project]);
        let member = format!("{members}/{}", NAMES[who]);
        let (method, path, body) = match (old, new) {
            (None, None) => return,
            (None, Some(role)) => ("POST", members, json!({ "user": NAMES[who], "role": role })),
            (Some(_), Some(role)) => ("PATCH", member, json!({ "role": role })),
            (Some(_), None) => ("DELETE", member, Value::Null),
        };
        self.ada.json(method, &path, body).await;
        if new >= old {
            return;
        }
        // This also holds for an administrator.
        self.end(|credential| match credential.kind {
            Kind::Token { project: of, role } => {
                of == project && credential.creator == who && Some(role) > new
            }
            Kind::Invitation { project: of, role, to } => {
                of == project
                    && (credential.creator == who || (to == Some(who) && Some(role) > new))
            }
            Kind::Password { .. } => false,
        });
    }

    async fn set_flags(&mut self, who: usize, administrator: bool, disabled: bool) {
        println!("{who} is administrator: {administrator}, disabled: {disabled}");
        let body = json!({ "administrator": administrator, "disabled": disabled });
        self.ada.json("PATCH", &format!("/users/{}", NAMES[who]), body).await;
        self.people[who].administrator = administrator;
        self.people[who].disabled = disabled;
        if disabled {
            self.end_all_of(who);
        }
    }

    fn end_all_of(&mut self, who: usize) {
        self.end(|credential| match credential.kind {
            Kind::Invitation { to: Some(to), .. } | Kind::Password { of: to } if to == who => true,
            _ => credential.creator == who,
        });
    }

    /// Deletes the user. Another one gets the name.
    async fn replace(&mut self, who: usize) {
        println!("{who} is deleted");
        let name = NAMES[who];
        self.ada.json("DELETE", &format!("/users/{name}"), json!({ "confirm": name })).await;
        self.end_all_of(who);
        self.people[who] = self.join(who).await;
    }

    async fn change_password(&mut self, who: usize) {
        if self.people[who].disabled {
            return;
        }
        println!("{who} changes the password");
        let cookie = self.cookie(who).await;
        let headers = [("cookie", cookie.as_str()), ("x-mainstay-csrf", "1")];
        let body = json!({ "current": PASSWORD, "new": PASSWORD });
        let answer = self.s.send("POST", "/me/password", None, Some(body), &headers).await;
        assert_eq!(answer.status(), 200);
        self.end(|credential| credential.kind == Kind::Password { of: who });
    }

    async fn revoke_token(&mut self) {
        let Some(i) = self.pick(|kind| matches!(kind, Kind::Token { .. })) else { return };
        println!("token {i} is revoked");
        self.ada.json("DELETE", &format!("/tokens/{}", self.credentials[i].id), Value::Null).await;
        self.credentials[i].works = false;
        self.end(|made| made.through == Some(i) && !matches!(made.kind, Kind::Token { .. }));
    }

    async fn accept_invitation(&mut self) {
        let picked = self.pick(|kind| matches!(kind, Kind::Invitation { to: Some(_), .. }));
        let Some(i) = picked else { return };
        let Kind::Invitation { project, role, to: Some(who) } = self.credentials[i].kind else {
            return;
        };
        if self.people[who].disabled {
            return;
        }
        println!("{who} accepts invitation {i}");
        let form = json!({ "token": self.credentials[i].secret, "password": PASSWORD });
        assert_eq!(people::open(self.s, "/welcome", form).await.status(), 201);
        self.credentials[i].works = false;
        let held = &mut self.people[who].roles[project];
        *held = Some(role).max(*held);
    }

    /// Revokes what its creator has no right to, and compares the model with the server.
    async fn compare(&mut self) {
        for credential in &mut self.credentials {
            let creator = &self.people[credential.creator];
            credential.works &= match credential.kind {
                Kind::Token { project, role } => creator.has(project, role),
                Kind::Invitation { project, .. } => creator.has(project, Role::Owner),
                Kind::Password { .. } => creator.administrator,
            };
            let works = match credential.kind {
                Kind::Token { .. } => token_works(self.s, &credential.secret).await,
                // Through the API, the limit on wrong links would soon refuse the right ones too.
                _ => link_info(&self.s.app, &credential.secret).await.is_ok(),
            };
            assert_eq!(works, credential.works, "{credential:?}");
        }
    }
}

#[tokio::test]
async fn no_credential_outlives_its_right() {
    let seed = mainstay_testkit::next_seed();
    println!("MAINSTAY_SEED={seed}");
    let s = serve().await;
    let ada = people::first(&s).await;
    ada.json("POST", "/projects", json!({ "name": "lab" })).await;
    let rng = StdRng::seed_from_u64(seed);
    let mut walk = Walk { s: &s, ada, rng, people: vec![], credentials: vec![] };
    for who in 0..NAMES.len() {
        let person = walk.join(who).await;
        walk.people.push(person);
    }
    for _ in 0..STEPS {
        let who = walk.rng.random_range(0..NAMES.len());
        let project = walk.rng.random_range(0..PROJECTS.len());
        match walk.rng.random_range(0..50) {
            0..=29 => {
                walk.give(who, project).await;
                continue;
            }
            30..=35 => {
                let role = walk.any_role();
                walk.set_role(who, project, Some(role)).await;
            }
            36..=37 => walk.set_role(who, project, None).await,
            38..=43 => {
                let administrator = walk.rng.random_bool(0.5);
                let disabled = walk.rng.random_bool(0.2);
                walk.set_flags(who, administrator, disabled).await;
            }
            44..=45 => walk.revoke_token().await,
            46..=47 => walk.accept_invitation().await,
            48 => walk.change_password(who).await,
            _ => walk.replace(who).await,
        }
        walk.compare().await;
    }
    walk.compare().await;
    assert!(walk.credentials.iter().any(|credential| !credential.works), "nothing has ended");
}
