//! Projects, tokens, users and their sessions.

use super::{Place, conflict, not_found};
use crate::support::*;
use mainstay_model::{
    LinkId, ProjectId, SessionId, TokenId, UserId,
    role::Role,
    user::{LinkKind, OneTimeLink, User, UserSession},
};
use mainstay_store::{links, members, projects, sessions, tokens, users};

pub(super) async fn project_queries(p: Place) {
    let default = project(&p.store).await;
    assert_eq!(project(&p.store).await, default, "a second call finds it");
    let shop = other_project("shop");
    write!(p.store, |tx| projects::insert(&mut tx, &shop).await.unwrap());
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(projects::get(&mut conn, &shop.id).await.unwrap(), shop);
    assert_eq!(projects::by_name(&mut conn, "shop").await.unwrap(), shop);
    assert_eq!(projects::list(&mut conn).await.unwrap(), [default, shop.clone()]);
    not_found(projects::by_name(&mut conn, "none").await);
    not_found(projects::get(&mut conn, &ProjectId::new()).await);
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(projects::insert(&mut tx, &other_project("shop")).await, "name_taken");
}

pub(super) async fn token_queries(p: Place) {
    let project = project(&p.store).await.id;
    let row = |hash: &str, project: Option<ProjectId>, is_administrator| tokens::TokenRow {
        id: TokenId::new(),
        name: HOSTILE[0].into(),
        project,
        role: Role::Operator,
        is_administrator,
        hash: hash.into(),
        created_at: at(0),
        expires_at: Some(at(100)),
        last_used_at: None,
        revoked_at: None,
        made_by: None,
        copies: None,
    };
    let mut bound = row("h1", Some(project), false);
    let free = row("h2", None, true);
    write!(p.store, |tx| {
        tokens::insert(&mut tx, &bound).await.unwrap();
        tokens::insert(&mut tx, &free).await.unwrap();
        assert_eq!(tokens::by_hash(&mut tx, "h1").await, Ok(Some(bound.clone())));
        assert_eq!(tokens::by_hash(&mut tx, "h2").await, Ok(Some(free.clone())));
        assert_eq!(tokens::by_hash(&mut tx, "h").await, Ok(None));
        assert_eq!(tokens::list(&mut tx).await, Ok(vec![bound.clone(), free.clone()]));
        assert!(tokens::needs_touch(&bound, at(1)));
        tokens::touch(&mut tx, &bound.id, at(1)).await.unwrap();
        tokens::touch(&mut tx, &bound.id, at(2)).await.unwrap();
        bound.last_used_at = Some(at(1));
        assert_eq!(
            tokens::by_hash(&mut tx, "h1").await,
            Ok(Some(bound.clone())),
            "not written again within a minute"
        );
        assert!(!tokens::needs_touch(&bound, at(60)) && tokens::needs_touch(&bound, at(61)));
        tokens::touch(&mut tx, &bound.id, at(61)).await.unwrap();
        tokens::revoke(&mut tx, &bound.id, at(70)).await.unwrap();
        tokens::revoke(&mut tx, &bound.id, at(80)).await.unwrap();
        (bound.last_used_at, bound.revoked_at) = (Some(at(61)), Some(at(70)));
        assert_eq!(tokens::by_hash(&mut tx, "h1").await, Ok(Some(bound.clone())));
        not_found(tokens::revoke(&mut tx, &TokenId::new(), at(1)).await);
    });
    assert!(!bound.is_valid(at(1)));
    assert!(free.is_valid(at(99)));
    assert!(!free.is_valid(at(100)));
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(tokens::insert(&mut tx, &row("h2", None, false)).await, "already_exists");
}

fn user(name: &str) -> User {
    User {
        id: UserId::new(),
        name: name.into(),
        email: format!("{name}@db.example"),
        administrator: false,
        created_at: NOW,
        disabled_at: None,
        last_seen_at: None,
        signed_in_at: None,
        signed_in_from: vec![],
        preferences: Default::default(),
    }
}

fn session(user: &User) -> UserSession {
    UserSession {
        id: SessionId::new(),
        user: user.id.clone(),
        created_at: NOW,
        last_seen_at: NOW,
        expires_at: NOW.plus_days(7),
        from: "127.0.0.1".into(),
        user_agent: "x".into(),
    }
}

pub(super) async fn user_queries(p: Place) {
    let project = project(&p.store).await;
    let ada = user("Ada");
    let bob = user("Bob");
    write!(p.store, |tx| {
        assert_eq!(users::count(&mut tx).await, Ok(0));
        users::insert(&mut tx, &ada, "hash-a").await.unwrap();
        users::insert(&mut tx, &bob, "hash-b").await.unwrap();
    });
    for twin in [user("ADA"), User { email: "BOB@DB.example".into(), ..user("Eve") }] {
        let mut tx = p.store.begin_write().await.unwrap();
        conflict(users::insert(&mut tx, &twin, "x").await, "user_taken");
    }
    let mut conn = p.store.read().await.unwrap();
    for named in ["ada", "ADA@db.example", " Ada "] {
        assert_eq!(
            users::named(&mut conn, named).await.unwrap(),
            Some((ada.clone(), "hash-a".into())),
            "{named}"
        );
    }
    assert_eq!(users::named(&mut conn, "nobody").await, Ok(None));
    drop(conn);
    write!(p.store, |tx| {
        users::set_password(&mut tx, &ada.id, "hash-c").await.unwrap();
        users::update(&mut tx, &User { administrator: true, ..ada.clone() }).await.unwrap();
        members::put(&mut tx, &project.id, &ada.id, Role::Viewer, NOW).await.unwrap();
        members::put(&mut tx, &project.id, &ada.id, Role::Owner, NOW.plus_seconds(1))
            .await
            .unwrap();
        members::put(&mut tx, &project.id, &bob.id, Role::Viewer, NOW.plus_seconds(2))
            .await
            .unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(users::password(&mut conn, &ada.id).await, Ok("hash-c".into()));
    assert_eq!(users::list(&mut conn).await.unwrap().len(), 2);
    let found = members::of_project(&mut conn, &project.id).await.unwrap();
    assert_eq!(
        found.iter().map(|m| (m.user.name.as_str(), m.role)).collect::<Vec<_>>(),
        [("Ada", Role::Owner), ("Bob", Role::Viewer)]
    );
    assert_eq!(
        members::of_user(&mut conn, &bob.id).await,
        Ok(vec![(project.id.clone(), Role::Viewer)])
    );
    drop(conn);
    write!(p.store, |tx| {
        members::remove(&mut tx, &project.id, &ada.id).await.unwrap();
        users::delete(&mut tx, &bob.id).await.unwrap();
        not_found(users::get(&mut tx, &bob.id).await);
        assert_eq!(members::of_project(&mut tx, &project.id).await, Ok(vec![]));
    });
}

pub(super) async fn session_queries(p: Place) {
    let project = project(&p.store).await;
    let ada = user("Ada");
    let bob = user("Bob");
    let one = session(&ada);
    let two = session(&ada);
    let other = session(&bob);
    let link = OneTimeLink {
        id: LinkId::new(),
        kind: LinkKind::Invitation,
        project: Some(project.id.clone()),
        role: Some(Role::Viewer),
        email: Some("x@db.example".into()),
        user: None,
        created_at: NOW,
        expires_at: NOW.plus_days(1),
        made_by: "user:Ada".into(),
        creator: Some(ada.id.clone()),
        token: None,
    };
    let reset = OneTimeLink {
        id: LinkId::new(),
        kind: LinkKind::Password,
        project: None,
        user: Some(bob.id.clone()),
        ..link.clone()
    };
    write!(p.store, |tx| {
        users::insert(&mut tx, &ada, "a").await.unwrap();
        users::insert(&mut tx, &bob, "b").await.unwrap();
        for (s, hash) in [(&one, "h1"), (&two, "h2"), (&other, "h3")] {
            sessions::insert(&mut tx, s, hash).await.unwrap();
        }
        links::insert(&mut tx, &link, "l1").await.unwrap();
        links::insert(&mut tx, &reset, "l2").await.unwrap();
        assert_eq!(sessions::by_hash(&mut tx, "h3").await, Ok(Some(other.clone())));
        assert_eq!(sessions::of_user(&mut tx, &ada.id).await.unwrap().len(), 2);
        assert_eq!(links::by_hash(&mut tx, "l1", NOW).await, Ok(Some(link.clone())));
        assert_eq!(links::by_hash(&mut tx, "l1", NOW.plus_days(2)).await, Ok(None));
        assert_eq!(links::of_project(&mut tx, &project.id, NOW).await, Ok(vec![link.clone()]));
        assert_eq!(links::without_project(&mut tx).await, Ok(vec![reset.clone()]));

        sessions::touch(&mut tx, &one.id, NOW.plus_seconds(9)).await.unwrap();
        assert_eq!(sessions::end_of_user(&mut tx, &ada.id, Some(&one.id)).await, Ok(1));
        assert_eq!(links::remove(&mut tx, &link.id).await, Ok(true));
        assert_eq!(links::remove(&mut tx, &link.id).await, Ok(false), "used once");
        users::delete(&mut tx, &bob.id).await.unwrap();
    });
    write!(p.store, |tx| {
        assert_eq!(
            sessions::get(&mut tx, &one.id).await.unwrap().unwrap().last_seen_at,
            NOW.plus_seconds(9)
        );
        assert_eq!(
            sessions::get(&mut tx, &other.id).await,
            Ok(None),
            "sessions go with the person"
        );
        assert_eq!(links::without_project(&mut tx).await, Ok(vec![]));
        sessions::end(&mut tx, &two.id).await.unwrap();
        assert_eq!(
            sessions::forget_ended(&mut tx, NOW.plus_seconds(10), NOW.plus_seconds(9)).await,
            Ok(1)
        );
        assert_eq!(links::forget_expired(&mut tx, NOW.plus_days(9)).await, Ok(0));
    });
}
