//! The clients of a walk. Each step has its own, at the endpoints of the hosts that it begins with.

use super::{CLUSTERS, Walk};
use crate::support::{Mainstay, durability::FAILOVER_TIMEOUT, fleet::FIRST_HOST};
use mainstay_checker::{
    Engine, Load, Login, NodeAddress, Promise, RunHistory, Violation, judge, read,
};
use mainstay_testkit::until;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(100);

struct Cluster {
    name: &'static str,
    login: Login,
    port: u16,
    load: Option<Load>,
    histories: Vec<RunHistory>,
}

pub(super) struct Writers(Vec<Cluster>);

impl Writers {
    pub fn new(m: &Mainstay) -> Writers {
        let engines = [Engine::Postgres, Engine::Mysql, Engine::Redis];
        let cluster = |(name, engine)| {
            let given = m.credentials(name);
            let login = Login {
                engine,
                user: given.user,
                password: given.password,
                database: given.database,
            };
            Cluster { name, login, port: given.port, load: None, histories: vec![] }
        };
        Writers(CLUSTERS.into_iter().zip(engines).map(cluster).collect())
    }

    /// Call it before anything that may change a primary.
    pub fn note_fault(&self, what: &str) {
        self.0.iter().flat_map(|cluster| &cluster.load).for_each(|load| load.note_fault(what));
    }

    /// Waits for the next acknowledged write.
    pub fn are_served(&self, name: &str) -> bool {
        let cluster = self.0.iter().find(|cluster| cluster.name == name).unwrap();
        cluster.load.as_ref().unwrap().next_primary(FAILOVER_TIMEOUT).is_some()
    }
}

/// Returns what is wrong with the data behind this endpoint. Valkey may lose its last writes.
fn compare(cluster: &Cluster, history: &RunHistory, endpoint: &NodeAddress) -> Option<String> {
    let rows = until("the writes are read", || read(&cluster.login, endpoint, history));
    let mut report = judge(history, Promise::Sync, &rows, &[]);
    if matches!(cluster.login.engine, Engine::Redis) && report.lost < report.acknowledged / 2 {
        report.violations.remove(&Violation::Lost);
    }
    let is_right = report.violations.is_empty() && report.acknowledged > 0;
    (!is_right).then(|| format!("{}: {report}", cluster.name))
}

impl Walk {
    fn endpoint(&self, host: &str, port: u16) -> NodeAddress {
        let (address, namespace) = match host {
            "a" => (FIRST_HOST.into(), None),
            _ => {
                let machine = self.installation.find_machine(host);
                (machine.address.clone(), Some(machine.network()))
            }
        };
        NodeAddress { address: format!("{address}:{port}").parse().unwrap(), namespace }
    }

    pub(super) fn start_writers(&mut self) {
        for index in 0..CLUSTERS.len() {
            let Cluster { login, port, .. } = &self.writers.0[index];
            let endpoints =
                Vec::from_iter(self.hosts.iter().map(|host| self.endpoint(host, *port)));
            let load = until("the writers start", || Load::start(login, &endpoints, &[], PAUSE));
            self.writers.0[index].load = Some(load);
        }
    }

    pub(super) fn stop_writers(&mut self) {
        for cluster in &mut self.writers.0 {
            cluster.histories.push(cluster.load.take().unwrap().stop().unwrap());
        }
        self.check_writes(self.hosts[0], 1);
    }

    /// Checks the writes of all steps, on the first host.
    pub(super) fn check_earlier_writes(&mut self) {
        for (index, name) in CLUSTERS.iter().enumerate() {
            let login = self.ask(&format!("cluster credentials {name}"));
            self.writers.0[index].port = u16::try_from(login["port"].as_u64().unwrap()).unwrap();
        }
        self.check_writes("a", usize::MAX);
    }

    /// Checks the writes of the last steps, at the endpoints of this host.
    fn check_writes(&mut self, host: &str, steps: usize) {
        let mut findings = vec![];
        for cluster in &self.writers.0 {
            let endpoint = self.endpoint(host, cluster.port);
            let histories = cluster.histories.iter().rev().take(steps);
            findings.extend(histories.filter_map(|history| compare(cluster, history, &endpoint)));
        }
        findings.into_iter().for_each(|finding| self.find(finding));
    }
}
