//! Ends a dry run before any call that changes something at a provider or on a machine.
//!
//! Such a call first awaits `before_effect`, which never returns in a dry run.

use async_trait::async_trait;
use mainstay_drivers::{
    progress::Progress,
    provider::{
        AcceptedOrder, FirewallRule, FoundMachine, NewMachine, Provider, ProviderFactory,
        ProviderSpec, SpreadStrategy,
    },
    ssh::{
        JoinArguments, MachineEtcd, MachineInspection, RemoteMachine, SshClient, SshCredential,
        SshPublicKey,
    },
};
use mainstay_model::{
    HostId, Result, Secret,
    fleet::SshLogin,
    provider::{MachinePlan, ProviderRegion},
};
use mainstay_store::dry_run::before_effect;
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// Wraps a provider or SSH client. A dry run ends before each method that changes something.
pub(super) struct DryRunGuard<T>(pub T);

/// Implements a trait by delegating each call. The methods in `reads` also run in a dry run, and
/// those in `changes` end it. Methods after both lists are copied as they are. A method that is
/// missing from the invocation is a compile error.
macro_rules! forward {
    (
        impl $contract:ident for $inner:ty;
        reads { $(fn $read:ident($($read_arg:ident: $read_type:ty),*) -> $found:ty;)* }
        changes { $(fn $change:ident($($change_arg:ident: $change_type:ty),*) -> $done:ty;)* }
        $($other:tt)*
    ) => {
        #[async_trait]
        impl $contract for DryRunGuard<$inner> {
            $(async fn $read(&self, $($read_arg: $read_type),*) -> Result<$found> {
                self.0.$read($($read_arg),*).await
            })*
            $(async fn $change(&self, $($change_arg: $change_type),*) -> Result<$done> {
                before_effect().await;
                self.0.$change($($change_arg),*).await
            })*
            $($other)*
        }
    };
}

impl ProviderFactory for DryRunGuard<Arc<dyn ProviderFactory>> {
    fn open(&self, spec: &ProviderSpec) -> Result<Arc<dyn Provider>> {
        Ok(Arc::new(DryRunGuard(self.0.open(spec)?)))
    }
}

forward! {
    impl Provider for Arc<dyn Provider>;
    reads {
        fn regions() -> Vec<ProviderRegion>;
        fn plans(region: &str) -> Vec<MachinePlan>;
        fn image(region: &str, architecture: &str) -> String;
        fn list_machines(region: Option<&str>) -> Vec<FoundMachine>;
        fn get_machine(region: &str, remote_id: &str) -> Option<FoundMachine>;
        fn orphaned_resources() -> Vec<String>;
        fn has_firewall(region: &str) -> bool;
        fn spread_strategy(region: &str, plan: &str) -> SpreadStrategy;
        fn check_order(rules: &[FirewallRule], machines: usize) -> Vec<String>;
        fn has_started(actions: &[String]) -> bool;
    }
    changes {
        fn create(new: &NewMachine) -> AcceptedOrder;
        fn clean_up() -> ();
        fn destroy(region: &str, remote_id: &str) -> ();
        fn set_firewall(region: &str, rules: &[FirewallRule]) -> String;
    }
}

#[async_trait]
impl SshClient for DryRunGuard<Arc<dyn SshClient>> {
    fn generate_key(&self) -> Result<Secret> {
        self.0.generate_key()
    }

    fn public_key(&self, private: &Secret) -> Result<SshPublicKey> {
        self.0.public_key(private)
    }

    async fn connect(
        &self,
        to: &SshLogin,
        with: &SshCredential,
        own: Vec<SocketAddr>,
    ) -> Result<Box<dyn RemoteMachine>> {
        let remote: Box<dyn RemoteMachine> =
            Box::new(DryRunGuard(self.0.connect(to, with, own).await?));
        Ok(remote)
    }
}

forward! {
    impl RemoteMachine for Box<dyn RemoteMachine>;
    reads {
        fn inspect() -> MachineInspection;
        fn inspect_etcd() -> MachineEtcd;
        fn last_log_message() -> String;
    }
    changes {
        fn authorize(key: &SshPublicKey) -> ();
        fn revoke(key: &SshPublicKey) -> ();
        fn replace_host_key(private: &Secret) -> ();
        fn install(progress: &Progress) -> ();
        fn roll_back() -> ();
        fn join(joining: &JoinArguments) -> ();
        fn restart() -> ();
        fn leave(host: &HostId) -> ();
    }

    fn addresses(&self) -> (IpAddr, IpAddr) {
        self.0.addresses()
    }
}
