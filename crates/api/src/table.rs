//! Binds the rows of the table in `api-types` to their functions.

use crate::{
    endpoint::{self, Endpoint, Method, Noun},
    handler::{self, Start, into_work},
    routes,
    shared::ApiState,
};
use axum::Router;
use mainstay_api_types::{self as dto, routes::parameters::*};
use mainstay_control::requests::{
    backups, catalogue, clusters, hosts, monitoring, nodes, operations, people, restores, storages,
};

// Defines `NOUNS` and `starts` from the table of routes, whose rows `with_routes!` passes to it.
// The syntax of a row is described in `routes/table.rs` of `api-types`. A noun is an object type
// with its routes. `$kind` and each `$option` are builder methods of `Endpoint`.
macro_rules! nouns {
    ($($tag:literal {$(
        $name:ident($($parameter:ident),*) $(with $body:ident)? -> $kind:ident $(<$reply:ident>)? $(($result:ident))?:
            $method:ident $path:literal, $summary:literal, $need:ident $($option:ident $(($argument:expr))?)* => $($module:ident)::+;
    )*})*) => {
        /// Each noun has its own function, as a single one would need more than a megabyte of stack
        /// in a debug build.
        const NOUNS: &[fn() -> Noun] = &[$(|| Noun { name: $tag, endpoints: vec![$(
            Endpoint::new(Method::$method, $path, stringify!($name), $summary, endpoint::$need)
                $(.body::<dto::$body>())?
                .$kind$(::<dto::$reply>)?()
                $(.$option($($argument)?))*
        ),*] }),*];

        /// The function of each row, in the order of `NOUNS`.
        fn starts() -> Vec<Start> {
            vec![$($(|http| Ok(into_work($($module)::+::$name(
                http.context()?,
                $(http.path_parameter(stringify!($parameter))?,)*
                $(http.body::<dto::$body, _>()?,)?
            ))),)*)*]
        }
    };
}

mainstay_api_types::with_routes!(nouns);

pub fn nouns() -> Vec<Noun> {
    NOUNS.iter().map(|noun| noun()).collect()
}

/// The routes without any check of who calls them; `guard` adds that.
pub fn router() -> Router<ApiState> {
    let endpoints = nouns().into_iter().flat_map(|noun| noun.endpoints);
    endpoints.zip(starts()).fold(Router::new(), |router, (endpoint, start)| {
        router.route(endpoint.path, handler::method_router(&endpoint, start))
    })
}
