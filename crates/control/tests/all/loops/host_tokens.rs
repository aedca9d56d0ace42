//! A token for adding a host ends with the rights of the administrator who asked for it.

use mainstay_api_types::PatchUser;
use mainstay_control::{
    Actor, App,
    requests::{
        call::Call,
        hosts::join,
        people::{
            tokens::{self, NewToken},
            users,
        },
    },
};
use mainstay_model::{ErrorKind, Result, Role, Secret, UserId, fleet::JoinToken, user::User};
use mainstay_rpc::verbs::peers::JoinInstallation;
use mainstay_store as store;
use mainstay_world::{World, test_actor};
use std::net::IpAddr;

async fn add_administrator(app: &App, name: &str) -> User {
    let user = serde_json::json!({
        "id": UserId::new(), "name": name, "email": format!("{name}@db.example"),
        "administrator": true, "created_at": app.now(),
    });
    let user: User = serde_json::from_value(user).unwrap();
    let mut tx = app.store.begin_write().await.unwrap();
    store::users::insert(&mut tx, &user, "unused").await.unwrap();
    store::commit(tx).await.unwrap();
    user
}

async fn change_user(app: &App, user: &User, change: PatchUser) {
    let plan =
        users::patch_user(mainstay_world::call(app).await.unwrap(), user.id.to_string(), change)
            .await;
    plan.unwrap().apply().await.unwrap();
}

/// Asks for a host token with an API token of the user.
async fn host_token(app: &App, by: &User) -> Secret {
    let new = NewToken {
        name: by.name.clone(),
        role: Role::Owner,
        project: None,
        expires_days: None,
        made_by: Some(by.id.clone()),
    };
    let (row, _) = tokens::create(app, new).await.unwrap();
    let actor = Actor { token: Some(row.id), ..test_actor() };
    let call = Call { actor, ..mainstay_world::call(app).await.unwrap() };
    let created = join::create_host_token(call, Default::default()).await.unwrap();
    JoinToken::parse(&created.token).unwrap().secret
}

async fn join_as(app: &App, number: u8, secret: Secret) -> Result<()> {
    join_with_protocol(app, number, secret, mainstay_rpc::PROTOCOL_VERSION).await
}

/// The network of this world is a fake, so nothing connects to the address.
async fn join_with_protocol(app: &App, number: u8, secret: Secret, protocol: u32) -> Result<()> {
    let address = IpAddr::from([203, 0, 113, number]);
    let request = JoinInstallation {
        secret,
        public_key: number.to_string(),
        name: format!("host-{number}"),
        address,
        listen_address: None,
        has_nodes: false,
        protocol,
    };
    join::join(app, request, address).await.map(drop)
}

#[tokio::test]
async fn a_host_before_0_4_0_is_refused_with_the_step_to_take() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &*control.app;
    world.allow_hosts(app).await.unwrap();
    let secret = host_token(app, &add_administrator(app, "ada").await).await;

    let refusal = join_with_protocol(app, 2, secret.clone(), 5).await.unwrap_err();
    assert_eq!(refusal.code, "host_outdated");
    assert!(refusal.message.ends_with("upgrade that host to 0.4.0 first"), "{refusal}");
    join_with_protocol(app, 2, secret, 6).await.unwrap();
}

#[tokio::test]
async fn a_host_token_ends_with_its_creators_rights() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let app = &*control.app;
    world.allow_hosts(app).await.unwrap();
    let ada = add_administrator(app, "ada").await;
    let bob = add_administrator(app, "bob").await;
    let of_ada = host_token(app, &ada).await;

    // The token stays ended when the rights return.
    let restored = PatchUser { administrator: Some(true), disabled: Some(false) };
    for loss in [
        PatchUser { administrator: Some(false), disabled: None },
        PatchUser { administrator: None, disabled: Some(true) },
    ] {
        let of_bob = host_token(app, &bob).await;
        change_user(app, &bob, loss).await;
        change_user(app, &bob, restored.clone()).await;
        assert_eq!(join_as(app, 10, of_bob).await.unwrap_err().kind, ErrorKind::Forbidden);
    }

    // Rights from an identity provider end without a request that would revoke the token.
    let of_bob = host_token(app, &bob).await;
    let mut tx = app.store.begin_write().await.unwrap();
    store::users::update(&mut tx, &User { administrator: false, ..bob }).await.unwrap();
    store::commit(tx).await.unwrap();
    assert_eq!(join_as(app, 10, of_bob).await.unwrap_err().kind, ErrorKind::Forbidden);

    join_as(app, 11, of_ada).await.unwrap();
}
