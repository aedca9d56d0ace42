//! The engines Mainstay knows. [`all`] is THE LIST: forms, help texts, tables in the documentation
//! and the conformance tests walk it, and no other crate names an engine. A new engine is one file
//! or folder here and one line there.

mod at_start;
mod attached;
mod camunda;
mod clickhouse;
mod common;
mod dump_file;
mod enclosed;
mod etcd;
mod http;
mod kafka;
mod keycloak;
mod migrating;
mod mysql_family;
mod opensearch;
mod postgres;
mod rabbitmq;
mod redis_family;
mod rke2;
mod signed;
mod staged;
mod summed;
mod tables;

use mainstay_drivers::{attached::OpenBucket, engine::Engine};
use std::sync::Arc;

/// Every engine, in the order people see them.
pub fn all() -> Vec<Arc<dyn Engine>> {
    with_buckets(|_, _, _| Err(mainstay_model::Error::internal("this process reads no buckets")))
}

/// The same for an agent, whose engines may have to read buckets.
pub fn with_buckets(open_bucket: OpenBucket) -> Vec<Arc<dyn Engine>> {
    let others: Vec<Arc<dyn Engine>> = vec![
        Arc::new(mysql_family::MariaDb),
        Arc::new(mysql_family::mysql::MySql),
        Arc::new(redis_family::RedisFamily::REDIS),
        Arc::new(redis_family::RedisFamily::VALKEY),
        Arc::new(redis_family::RedisFamily::KEYDB),
        Arc::new(redis_family::dragonfly::Dragonfly),
        Arc::new(clickhouse::ClickHouse),
        Arc::new(opensearch::OpenSearch),
        Arc::new(rabbitmq::RabbitMq),
        Arc::new(kafka::Kafka),
        Arc::new(keycloak::Keycloak),
        Arc::new(etcd::Etcd),
        Arc::new(attached::OnlyBackedUp(rke2::Rke2)),
        Arc::new(attached::OnlyBackedUp(camunda::Camunda { open_bucket })),
    ];
    postgres::all().chain(others).collect()
}

/// The engine of that name.
pub fn by_name(name: &str) -> Option<Arc<dyn Engine>> {
    all().into_iter().find(|e| e.info().name == name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_catalogue_has_a_line_and_a_command_for_every_engine() {
        for info in super::all().iter().map(|engine| engine.info()) {
            let (purpose, command) = (info.purpose, info.install_command);
            assert!(purpose.ends_with('.') && (20..=100).contains(&purpose.len()), "{}: {purpose}", info.name);
            assert_eq!(
                command.is_empty(),
                ["no package has it", "nothing to install"].iter().any(|why| info.install_hint.contains(why)),
                "{}",
                info.name
            );
            assert!(!command.contains('\n'), "{}: {command}", info.name);
        }
    }
}
