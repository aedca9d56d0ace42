//! Records in a backup which builds ran its server, and which users Mainstay managed.

use mainstay_drivers::{
    engine::NodePlan,
    storage::{Entry, Keeper, Source},
};
use mainstay_model::{Result, backup::Facts, build, db_user::DbUser};
use std::{collections::BTreeMap, sync::Arc};

struct Pinned {
    source: Box<dyn Source>,
    builds: Vec<String>,
    packages: BTreeMap<String, Vec<String>>,
    users: Vec<DbUser>,
}

pub(crate) fn with_plan(
    source: Box<dyn Source>,
    plan: &NodePlan,
    packages: BTreeMap<String, Vec<String>>,
) -> Box<dyn Source> {
    let users = plan.accounts.users.iter().map(|account| account.user.clone()).collect();
    Box::new(Pinned {
        source,
        builds: build::ids(&plan.version).into_iter().map(String::from).collect(),
        packages,
        users,
    })
}

impl Source for Pinned {
    fn next(&mut self) -> Option<Result<Entry>> {
        self.source.next()
    }
    fn finish(&mut self) -> Result<Facts> {
        Ok(Facts {
            builds: self.builds.clone(),
            packages: self.packages.clone(),
            users: self.users.clone(),
            ..self.source.finish()?
        })
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }
    fn offer(&mut self, keeper: Arc<dyn Keeper>) {
        self.source.offer(keeper);
    }
    fn base(&self) -> Option<&str> {
        self.source.base()
    }
}
