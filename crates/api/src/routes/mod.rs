//! The handlers of the routes, with one file per object type. [`router`] binds them to the rows of
//! the table in `api-types`.

mod acme;
pub mod alerts;
pub mod answers;
pub mod assertions;
pub mod attached;
pub mod audit;
pub mod audit_export;
pub mod backups;
mod builds;
mod cli_logins;
pub mod clusters;
mod connections;
pub mod coordination;
pub mod copies;
mod databases;
mod db_users;
mod defaults;
pub mod disks;
mod doctor;
pub mod engines;
pub mod events;
pub mod extensions;
pub mod groups;
mod high_availability;
mod host_setup;
pub mod hosts;
mod maintenance_window;
pub mod me;
pub mod members;
pub mod metrics;
pub mod migrations;
mod node_logs;
pub mod nodes;
pub mod notifiers;
pub mod on_cluster;
pub mod opened_backups;
pub mod operations;
pub mod pitr;
pub mod plans;
pub mod projects;
mod providers;
pub mod recovery;
mod rehearsals;
mod repair;
mod resize;
pub mod restore_tests;
pub mod restores;
pub mod retention;
pub mod schedules;
mod second_factor;
pub mod session;
pub mod settings;
mod shards;
mod sso;
mod sso_session;
mod storage_use;
pub mod storages;
mod take_over;
pub mod terminal;
pub mod tokens;
pub mod upgrades;
pub mod users;
mod workload;

pub(crate) use members::one as member;
pub(crate) use notifiers::view as notifier;
pub(crate) use on_cluster::host;
pub(crate) use schedules::view as schedule;
pub use storages::new_storage;

use crate::{
    endpoint::{self, BoxHandler, Endpoint, Method, Noun},
    shared::ApiState,
};
use axum::Router;
use mainstay_api_types::{self as dto, routes::parameters::*};

// Defines `NOUNS` and `handlers` from the table of routes, whose rows `with_routes!` passes to it.
// The syntax of a row is described in `routes/table.rs` of `api-types`. A noun is an object type
// with its routes. `$kind` and each `$option` are builder methods of `Endpoint`.
macro_rules! nouns {
    ($($tag:literal in $module:ident {$(
        $name:ident($($parameter:ident),*) $(with $body:ident)? -> $kind:ident $(<$reply:ident>)? $(($result:ident))?:
            $method:ident $path:literal, $summary:literal, $need:ident $($option:ident $(($argument:expr))?)* => $handler:ident;
    )*})*) => {
        /// Each noun has its own function, as a single one would need more than a megabyte of stack
        /// in a debug build.
        const NOUNS: &[fn() -> Noun] = &[$(|| Noun { name: $tag, endpoints: vec![$(
            Endpoint::new(Method::$method, $path, stringify!($name), $summary, endpoint::$need)
                $(.body::<dto::$body>())?
                .$kind$(::<dto::$reply>)?()
                $(.$option($($argument)?))*
        ),*] }),*];

        fn handlers() -> Vec<(Method, &'static str, BoxHandler)> {
            vec![$($((Method::$method, $path, endpoint::boxed($module::$handler)),)*)*]
        }
    };
}

mainstay_api_types::with_routes!(nouns);

pub fn all() -> Vec<Noun> {
    NOUNS.iter().map(|noun| noun()).collect()
}

/// The routes without any check of who calls them; `guard` adds that.
pub fn router() -> Router<ApiState> {
    handlers().into_iter().fold(Router::new(), |router, (method, path, handler)| {
        router.route(path, endpoint::method_router(method, handler))
    })
}
