//! A fake cloud provider, and fake SSH connections to its machines. Every machine that joins as a
//! host is served by the world's only agent.

use async_trait::async_trait;
use mainstay_control::{App, app::agents::HostNetwork, requests::hosts::join};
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
    Error, ErrorCode, HostId, Result, Secret, Time,
    fleet::{Host, JoinToken, SshLogin},
    provider::{MachinePlan, ProviderRegion},
};
use mainstay_rpc::verbs::peers::JoinInstallation;
use mainstay_testkit::Faults;
use parking_lot::Mutex;
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Weak},
};

/// The address of the control plane's own host.
pub const FIRST_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1));

#[derive(Debug, Clone)]
pub struct FakeMachine {
    pub found: FoundMachine,
    /// Whether the machine was destroyed. It stays in the list, whose indexes are the remote IDs.
    pub is_gone: bool,
    /// The private host key. In this fake, a key's fingerprint is the key itself.
    pub host_key: String,
    pub facts: MachineInspection,
}

/// The state of the account at the fake provider.
#[derive(Debug, Clone, Default)]
pub struct Account {
    /// Whether control planes can have other hosts.
    pub allows_hosts: bool,
    pub machines: Vec<FakeMachine>,
    pub firewall: Option<Vec<FirewallRule>>,
}

/// The provider and the SSH client. The fault points are `provider.create` and `provider.destroy`.
#[derive(Clone, Default)]
pub struct FakeCloud {
    pub account: Arc<Mutex<Account>>,
    pub(super) app: Arc<Mutex<Weak<App>>>,
    pub(super) faults: Faults,
}

impl FakeCloud {
    pub fn running(&self) -> Vec<FakeMachine> {
        self.account.lock().machines.iter().filter(|machine| !machine.is_gone).cloned().collect()
    }
}

impl ProviderFactory for FakeCloud {
    fn open(&self, spec: &ProviderSpec) -> Result<Arc<dyn Provider>> {
        if spec.account.kind == "hetzner" {
            Ok(Arc::new(self.clone()))
        } else {
            Err(Error::invalid("kind", "unknown"))
        }
    }
}

#[async_trait]
impl Provider for FakeCloud {
    async fn regions(&self) -> Result<Vec<ProviderRegion>> {
        Ok(vec![ProviderRegion { name: "here".into(), title: "Here".into() }])
    }

    async fn plans(&self, _: &str) -> Result<Vec<MachinePlan>> {
        let name = "small".into();
        let architecture = std::env::consts::ARCH.into();
        Ok(vec![MachinePlan {
            name,
            cpus: 1,
            memory_bytes: 1 << 30,
            storage_bytes: 1 << 30,
            architecture,
            price: None,
            unavailable: None,
        }])
    }

    async fn image(&self, _: &str, _: &str) -> Result<String> {
        Ok("debian".into())
    }

    async fn list_machines(&self, _: Option<&str>) -> Result<Vec<FoundMachine>> {
        Ok(self
            .running()
            .into_iter()
            .map(|machine| machine.found)
            .filter(|found| found.is_labelled)
            .collect())
    }

    async fn get_machine(&self, _: &str, remote_id: &str) -> Result<Option<FoundMachine>> {
        Ok(self
            .running()
            .into_iter()
            .map(|machine| machine.found)
            .find(|found| found.remote_id == remote_id))
    }

    async fn orphaned_resources(&self) -> Result<Vec<String>> {
        Ok(vec![])
    }

    async fn spread_strategy(&self, _: &str, _: &str) -> Result<SpreadStrategy> {
        Ok(SpreadStrategy::Unsupported)
    }

    /// Adds a running machine, with the host key from the cloud-config in its user data.
    async fn create(&self, new: &NewMachine) -> Result<AcceptedOrder> {
        self.faults.before("provider.create").await?;
        let config: serde_json::Value =
            serde_json::from_str(new.user_data.reveal().trim_start_matches("#cloud-config"))
                .map_err(Error::internal)?;
        let machines = &mut self.account.lock().machines;
        let NewMachine { id, name, region, plan, .. } = new.clone();
        let remote_id = machines.len().to_string();
        let address = Some([203, 0, 113, 10 + machines.len() as u8].into());
        let found = FoundMachine {
            remote_id,
            name,
            region,
            plan: plan.name,
            state: "on".into(),
            address,
            machine: Some(id),
            is_labelled: true,
        };
        let facts = MachineInspection {
            architecture: plan.architecture,
            glibc: Some("2.41".into()),
            has_systemd: true,
            ..Default::default()
        };
        let host_key = config["ssh_keys"]["ed25519_private"].as_str().unwrap_or_default().into();
        machines.push(FakeMachine { found, is_gone: false, host_key, facts });
        self.faults.after("provider.create").map(|()| AcceptedOrder {
            remote_id: (machines.len() - 1).to_string(),
            actions: vec![],
        })
    }

    async fn destroy(&self, _: &str, remote_id: &str) -> Result<()> {
        self.faults.before("provider.destroy").await?;
        self.account
            .lock()
            .machines
            .iter_mut()
            .filter(|machine| machine.found.remote_id == remote_id)
            .for_each(|machine| machine.is_gone = true);
        self.faults.after("provider.destroy")
    }

    async fn set_firewall(&self, _: &str, rules: &[FirewallRule]) -> Result<String> {
        self.account.lock().firewall = Some(rules.to_vec());
        Ok("firewall".into())
    }

    async fn has_firewall(&self, _: &str) -> Result<bool> {
        Ok(self.account.lock().firewall.is_some())
    }
}

#[async_trait]
impl SshClient for FakeCloud {
    fn generate_key(&self) -> Result<Secret> {
        Ok(mainstay_control::app::new_password())
    }

    fn public_key(&self, private: &Secret) -> Result<SshPublicKey> {
        Ok(SshPublicKey {
            line: "ssh-ed25519 AAAA mainstay".into(),
            fingerprint: private.reveal().into(),
        })
    }

    async fn connect(
        &self,
        to: &SshLogin,
        _: &SshCredential,
        _: Vec<SocketAddr>,
    ) -> Result<Box<dyn RemoteMachine>> {
        let machine = self
            .running()
            .into_iter()
            .find(|machine| machine.found.address == to.host.parse().ok());
        let machine = machine
            .ok_or_else(|| Error::unavailable(ErrorCode::SshUnreachable, "nobody answers"))?;
        if to.fingerprint.as_ref() != Some(&machine.host_key) {
            return Err(Error::conflict(ErrorCode::HostKeyChanged, "another host key"));
        }
        Ok(Box::new(Connection {
            cloud: self.clone(),
            machine_index: machine.found.remote_id.parse().map_err(Error::internal)?,
        }))
    }
}

/// An SSH connection to one machine of the account.
struct Connection {
    cloud: FakeCloud,
    machine_index: usize,
}

impl Connection {
    fn with_machine<T>(&self, work: impl FnOnce(&mut FakeMachine) -> T) -> T {
        work(&mut self.cloud.account.lock().machines[self.machine_index])
    }
}

#[async_trait]
impl RemoteMachine for Connection {
    fn addresses(&self) -> (IpAddr, IpAddr) {
        (FIRST_HOST, self.with_machine(|machine| machine.found.address.unwrap_or(FIRST_HOST)))
    }

    async fn inspect(&self) -> Result<MachineInspection> {
        Ok(self.with_machine(|machine| machine.facts.clone()))
    }

    async fn inspect_etcd(&self) -> Result<MachineEtcd> {
        Ok(MachineEtcd { has_apt: true, ..Default::default() })
    }

    async fn authorize(&self, _: &SshPublicKey) -> Result<()> {
        Ok(())
    }

    async fn revoke(&self, _: &SshPublicKey) -> Result<()> {
        Ok(())
    }

    async fn replace_host_key(&self, private: &Secret) -> Result<()> {
        self.with_machine(|machine| machine.host_key = private.reveal().into());
        Ok(())
    }

    async fn install(&self, _: &Progress) -> Result<()> {
        self.with_machine(|machine| machine.facts.has_same_binary = true);
        Ok(())
    }

    async fn roll_back(&self) -> Result<()> {
        self.with_machine(|machine| {
            machine.facts.has_same_binary = false;
            machine.facts.runs_program = false;
        });
        Ok(())
    }

    async fn join(&self, joining: &JoinArguments) -> Result<()> {
        let app =
            self.cloud.app.lock().upgrade().ok_or_else(|| {
                Error::unavailable(ErrorCode::ServerUnreachable, "no control plane")
            })?;
        let secret = JoinToken::parse(joining.token.reveal())?.secret;
        let name = joining.name.clone();
        let address = self.addresses().1;
        let public_key = self.machine_index.to_string();
        let protocol = mainstay_rpc::PROTOCOL_VERSION;
        let joined = join::join(
            &app,
            JoinInstallation {
                secret,
                public_key,
                name,
                address,
                listen_address: None,
                has_nodes: false,
                protocol,
            },
            address,
        )
        .await?;
        self.with_machine(|machine| machine.facts.host = Some(joined.host));
        Ok(())
    }

    async fn restart(&self) -> Result<()> {
        if self.cloud.faults.is_on("ssh.restart_fails") {
            return Err(Error::failed(ErrorCode::NotStarted, "the service does not restart"));
        }
        self.with_machine(|machine| machine.facts.runs_program = machine.facts.has_same_binary);
        Ok(())
    }

    async fn last_log_message(&self) -> Result<String> {
        Ok(String::new())
    }

    async fn leave(&self, _: &HostId) -> Result<()> {
        self.with_machine(|machine| machine.facts.runs_program = false);
        Ok(())
    }
}

/// A network in which the agent at `socket` answers for every host.
pub(super) struct OneAgent {
    pub socket: PathBuf,
    pub hosts: Arc<crate::hosts::Hosts>,
}

impl HostNetwork for OneAgent {
    fn agent_client(&self, host: &Host) -> mainstay_rpc::AgentClient {
        self.hosts.agent(host, self.socket.clone())
    }

    fn ca_fingerprint(&self) -> Result<String> {
        Ok("0".repeat(64))
    }

    fn sign_host(&self, _: &Host, _: &str) -> Result<(String, Time)> {
        Ok((String::new(), mainstay_testkit::now().plus_days(90)))
    }

    fn sign_node(&self, _: &[String]) -> Result<(Secret, Time)> {
        Ok((Secret::new(""), mainstay_testkit::now().plus_days(90)))
    }
}
