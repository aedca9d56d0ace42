//! Compares the cluster with the model, while the writer pauses.

use super::{
    Walk,
    client::Client,
    items,
    model::{Data, User},
    settings, text,
};
use mainstay_testkit::{saw, until};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs::File, os::fd::AsFd};

/// So many of the logins that were rotated or deleted are tried after each step.
const OLD_LOGINS: usize = 3;

impl Walk<'_> {
    pub fn check(&mut self) {
        let cluster = self.settle();
        self.check_logs();
        self.check_options(&cluster);
        if self.model.stopped {
            self.settings.check_stored(&settings::shown(self.m));
            assert!(self.client.try_read().is_err(), "a stopped cluster answers");
            return;
        }
        until("the cluster takes a write", || {
            self.writer.write(&self.client, &mut self.model.data)
        });
        self.model.data.rows = check_data(&self.client, &self.model.data);
        self.check_nodes(&cluster);
        self.check_users();
        if let Some(endpoint) = cluster["pooling"].get("endpoint") {
            let pooled = self.client.at(&endpoint["host"], &endpoint["port"]);
            until("the pooled port has the rows", || self.model.data.compare(&pooled.rows()?));
        }
    }

    /// Waits for what a command has caused, such as the backup after a promotion, and returns the
    /// cluster. No operation may fail.
    fn settle(&self) -> Value {
        let status = if self.model.stopped { "stopped" } else { "running" };
        until("all operations have ended", || {
            let operations = self.m.cli(&["operation", "list"]);
            let failed = items(&operations).find(|operation| {
                operation["status"] == "failed" || operation["status"] == "stuck"
            });
            assert!(failed.is_none(), "an operation did not succeed: {}", json!(failed));
            saw(items(&operations).find(|operation| operation["finished_at"].is_null())).is_none()
        });
        until(&format!("the cluster and its nodes are {status}"), || {
            let cluster = self.m.cli(&["cluster", "show", "shop"]);
            let is_settled = cluster["status"] == status
                && items(&cluster["nodes"]).all(|node| node["status"] == status);
            saw((&cluster["status_reason"], &cluster["nodes"]));
            is_settled.then_some(cluster)
        })
    }

    /// Reads the logs of `up`, the agents and the gateways.
    fn check_logs(&self) {
        let others =
            self.fleet.iter().flat_map(|fleet| [fleet.b.data.clone(), fleet.c.data.clone()]);
        let folders = others
            .chain([self.m.data()])
            .map(|data| data.join("agent"))
            .chain([self.m.dir.clone()]);
        let files = folders
            .flat_map(|folder| std::fs::read_dir(folder).unwrap().flatten())
            .map(|entry| entry.path());
        for file in
            files.filter(|file| file.extension().is_some_and(|extension| extension == "log"))
        {
            let log =
                String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).into_owned();
            let panic: Vec<&str> =
                log.lines().skip_while(|line| !line.contains("panicked")).take(3).collect();
            assert!(panic.is_empty(), "{}: {panic:#?}", file.display());
        }
    }

    fn check_options(&self, cluster: &Value) {
        let model = &self.model;
        assert_eq!(items(&cluster["nodes"]).count(), model.nodes, "the number of nodes");
        assert_eq!(cluster["plan"], json!(model.plan), "the plan");
        assert_eq!(cluster["protected"], model.protected, "termination protection");
        assert_eq!(cluster["auto_failover"], model.auto_failover, "automatic failover");
        assert_eq!(cluster["pooling"]["mode"], json!(model.pool_mode), "pooling");
        assert_eq!(cluster["point_in_time"]["on"] == true, model.pitr, "point-in-time recovery");
        assert_eq!(
            BTreeSet::from_iter(items(&cluster["allow_list"]).map(|entry| text(&entry["cidr"]))),
            model.allow_list
        );
    }

    /// Every node gets the rows and the settings.
    fn check_nodes(&self, cluster: &Value) {
        for node in items(&cluster["nodes"]) {
            let client = self.client.at(&node["address"], &node["port"]);
            until(&format!("{} has the rows", node["name"]), || {
                self.model.data.compare(&self.on_host(node, || client.rows())?)
            });
            until(&format!("{} has the settings", node["name"]), || {
                let mut in_force = self.on_host(node, || client.settings())?;
                let has_own_size = node["size"] != cluster["size"];
                if node["role"] != "primary" {
                    return self.settings.compare(&in_force, has_own_size, None);
                }
                let shown = settings::shown(self.m);
                self.settings.check_stored(&shown);
                // What the client cannot see is taken from Mainstay.
                for parameter in &shown.parameters {
                    let reported = shown
                        .in_force
                        .get(&parameter.name)
                        .ok_or(format!("{} has no value in force", parameter.name))?;
                    in_force.entry(parameter.name.clone()).or_insert_with(|| reported.clone());
                }
                self.settings.compare(&in_force, has_own_size, Some(&shown.waiting))
            });
        }
    }

    /// A node's own address is reachable only on its host.
    fn on_host<T: Send>(&self, node: &Value, work: impl FnOnce() -> T + Send) -> T {
        let Some(fleet) = self.fleet else { return work() };
        let host = ["a", "b", "c"].iter().position(|host| node["host"] == *host).unwrap();
        let namespace = File::open(&fleet.namespaces()[host]).unwrap();
        let enter_and_work = || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            work()
        };
        std::thread::scope(|scope| scope.spawn(enter_and_work).join().unwrap())
    }

    fn check_users(&self) {
        let listed = self.m.cli(&["db-user", "list", "shop"]);
        let mut listed: Vec<_> = items(&listed)
            .map(|user| (text(&user["name"]), text(&user["access"]), user["disabled"] == true))
            .collect();
        listed.sort();
        let expected: Vec<_> = self
            .model
            .users
            .iter()
            .map(|(name, user)| (name.clone(), user.access.into(), user.disabled))
            .collect();
        assert_eq!(listed, expected, "the users");
        for user in self.model.users.values() {
            self.check_rights(user);
            if let Some(old) = &user.old_client {
                self.check_rights(&User { client: old.clone(), ..user.clone() });
            }
        }
        for old in self.model.old_logins.iter().rev().take(OLD_LOGINS) {
            assert!(old.try_read().is_err(), "an old password of {} works", old.login.user);
        }
    }

    fn check_rights(&self, user: &User) {
        let name = &user.client.login.user;
        if let Some(database) = &user.database {
            let elsewhere = user.client.in_database(&self.client.login.database);
            assert!(elsewhere.try_read().is_err(), "{name} is not limited to {database}");
            if !self.model.data.databases.contains_key(database) {
                return;
            }
        }
        let read = user.client.try_read();
        assert_eq!(read.is_ok(), !user.disabled, "whether {name} can read: {read:?}");
        let written = user.client.try_write();
        assert_eq!(
            written.is_ok(),
            !user.disabled && user.access != "read-only",
            "whether {name} can write: {written:?}"
        );
    }
}

/// Returns the rows, of which none is uncertain any more.
pub fn check_data(client: &Client, expected: &Data) -> BTreeSet<u64> {
    let rows = client.rows().unwrap();
    expected.compare(&rows).unwrap();
    assert_eq!(
        client.other_databases(),
        Vec::from_iter(expected.databases.keys().cloned()),
        "the databases"
    );
    for (database, row) in &expected.databases {
        assert_eq!(
            client.in_database(database).rows().unwrap(),
            BTreeSet::from([*row]),
            "the rows of {database}"
        );
    }
    rows
}
