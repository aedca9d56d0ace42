//! A dry run whose code does not stop by itself, with a provider and machines that exist only in
//! memory.

use mainstay_control::App;
use mainstay_drivers::{
    progress::Progress,
    provider::{NewMachine, Provider, ProviderSpec},
    ssh::{JoinArguments, SshCredential},
};
use mainstay_model::{
    HostId, MachineId, ProviderId, Secret, fleet::SshLogin, provider::ProviderAccount,
};
use mainstay_store::dry_run::until_effect;
use mainstay_world::World;
use std::sync::Arc;

fn provider(app: &App) -> Arc<dyn Provider> {
    let account = ProviderAccount {
        id: ProviderId::new(),
        name: "cloud".into(),
        kind: "hetzner".into(),
        endpoint: None,
        access_key: None,
        image: None,
        ssh_keys: vec![],
        max_machines: 2,
        created_at: app.now(),
    };
    let spec = ProviderSpec {
        account,
        secret: Secret::new("token"),
        installation: "abc".into(),
        own_addresses: vec![],
        is_saved: true,
    };
    app.providers.open(&spec).unwrap()
}

async fn new_machine(provider: &dyn Provider) -> NewMachine {
    let plan = provider.plans("here").await.unwrap().remove(0);
    let user_data = Secret::new("#cloud-config {}");
    NewMachine {
        id: MachineId::new(),
        name: "db2".into(),
        region: "here".into(),
        plan,
        firewall: "firewall".into(),
        user_data,
        placement: None,
        root_key: String::new(),
    }
}

fn recorded(world: &World) -> String {
    format!("{:?}", world.cloud.account)
}

#[tokio::test]
async fn a_dry_run_reads_from_a_provider_and_changes_nothing() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let provider = provider(&control.app);
    let new = new_machine(&*provider).await;
    let remote_id = provider.create(&new).await.unwrap().remote_id;
    let before = recorded(&world);

    assert_eq!(until_effect(provider.list_machines(None)).await.unwrap().unwrap().len(), 1);
    assert!(until_effect(provider.create(&new)).await.is_none());
    assert!(until_effect(provider.destroy("here", &remote_id)).await.is_none());
    assert!(until_effect(provider.clean_up()).await.is_none());
    assert!(until_effect(provider.set_firewall("here", &[])).await.is_none());
    assert_eq!(recorded(&world), before);

    provider.destroy("here", &remote_id).await.unwrap();
    assert!(world.cloud.running().is_empty());
    control.close().await;
}

#[tokio::test]
async fn a_dry_run_reads_from_a_machine_and_changes_nothing() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let provider = provider(&control.app);
    provider.create(&new_machine(&*provider).await).await.unwrap();
    let machine = world.cloud.running().remove(0);
    let address = machine.found.address.unwrap();
    let login = SshLogin {
        user: "root".into(),
        host: address.to_string(),
        port: 22,
        fingerprint: Some(machine.host_key),
    };
    let key = control.app.ssh.generate_key().unwrap();
    let remote =
        control.app.ssh.connect(&login, &SshCredential::Key(key.clone()), vec![]).await.unwrap();
    let public_key = control.app.ssh.public_key(&key).unwrap();
    let joining = JoinArguments {
        server: address,
        token: Secret::new("token"),
        name: "db2".into(),
        address: None,
    };
    let progress = Progress::default();
    let host = HostId::new();
    let before = recorded(&world);

    assert!(until_effect(remote.inspect()).await.unwrap().unwrap().has_systemd);
    let changes = [
        ("authorize", remote.authorize(&public_key)),
        ("replace_host_key", remote.replace_host_key(&key)),
        ("install", remote.install(&progress)),
        ("roll_back", remote.roll_back()),
        ("join", remote.join(&joining)),
        ("restart", remote.restart()),
        ("leave", remote.leave(&host)),
    ];
    for (name, change) in changes {
        assert!(until_effect(change).await.is_none(), "{name}");
        assert_eq!(recorded(&world), before, "{name}");
    }

    remote.install(&progress).await.unwrap();
    assert!(world.cloud.running()[0].facts.has_same_binary);
    control.close().await;
}
