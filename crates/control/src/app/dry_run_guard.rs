//! Ends a dry run before any call that changes something at a provider or on a machine.

use async_trait::async_trait;
use mainstay_drivers::{
    progress::Progress,
    provider::{
        AcceptedOrder, FirewallRule, FoundMachine, NewMachine, Provider, ProviderSpec, Providers,
        Spread,
    },
    ssh::{Joining, MachineEtcd, MachineFacts, PublicKey, Remote, SignIn, Ssh},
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
pub(super) struct Guarded<T>(pub T);

/// Implements a trait by delegating each call. A method that is missing from the invocation is a
/// compile error.
macro_rules! forward {
    (
        impl $contract:ident for $inner:ty;
        reads { $(fn $read:ident($($read_arg:ident: $read_type:ty),*) -> $found:ty;)* }
        changes { $(fn $change:ident($($change_arg:ident: $change_type:ty),*) -> $done:ty;)* }
        $($other:tt)*
    ) => {
        #[async_trait]
        impl $contract for Guarded<$inner> {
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

impl Providers for Guarded<Arc<dyn Providers>> {
    fn open(&self, spec: &ProviderSpec) -> Result<Arc<dyn Provider>> {
        Ok(Arc::new(Guarded(self.0.open(spec)?)))
    }
}

forward! {
    impl Provider for Arc<dyn Provider>;
    reads {
        fn regions() -> Vec<ProviderRegion>;
        fn plans(region: &str) -> Vec<MachinePlan>;
        fn image(region: &str, architecture: &str) -> String;
        fn find(region: Option<&str>) -> Vec<FoundMachine>;
        fn get(region: &str, remote_id: &str) -> Option<FoundMachine>;
        fn leftovers() -> Vec<String>;
        fn has_firewall(region: &str) -> bool;
        fn spread(region: &str, plan: &str) -> Spread;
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
impl Ssh for Guarded<Arc<dyn Ssh>> {
    fn new_key(&self) -> Result<Secret> {
        self.0.new_key()
    }

    fn public_key(&self, private: &Secret) -> Result<PublicKey> {
        self.0.public_key(private)
    }

    async fn connect(
        &self,
        to: &SshLogin,
        with: &SignIn,
        own: Vec<SocketAddr>,
    ) -> Result<Box<dyn Remote>> {
        let remote: Box<dyn Remote> = Box::new(Guarded(self.0.connect(to, with, own).await?));
        Ok(remote)
    }
}

forward! {
    impl Remote for Box<dyn Remote>;
    reads {
        fn facts() -> MachineFacts;
        fn etcd() -> MachineEtcd;
        fn log() -> String;
    }
    changes {
        fn authorize(key: &PublicKey) -> ();
        fn revoke(key: &PublicKey) -> ();
        fn replace_host_key(private: &Secret) -> ();
        fn install(progress: &Progress) -> ();
        fn roll_back() -> ();
        fn join(joining: &Joining) -> ();
        fn restart() -> ();
        fn leave(host: &HostId) -> ();
    }

    fn addresses(&self) -> (IpAddr, IpAddr) {
        self.0.addresses()
    }
}
