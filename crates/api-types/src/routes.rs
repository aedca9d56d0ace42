//! One function for each row of the table of routes. It takes the path parameters and the body, and
//! returns the request.

pub mod parameters;
mod sign_in;
mod table;

use crate::request::{Method, Request, segment};

macro_rules! request_type {
    (operation) => { Request<crate::Operation> };
    (operation $result:ident) => { Request<crate::Operation, crate::output::$result> };
    (list $item:ident) => { Request<crate::List<crate::$item>> };
    (no_content) => { Request<crate::request::NoContent> };
    (file) => { Request<crate::request::Download> };
    (console) => { Request<crate::request::ConsoleSocket> };
    ($reply_or_created:ident $reply:ident) => { Request<crate::$reply> };
}

macro_rules! request_functions {
    ($($tag:literal {$(
        $name:ident($($parameter:ident),*) $(with $body:ident)? -> $kind:ident $(<$reply:ident>)? $(($result:ident))?:
            $method:ident $path:literal, $summary:literal, $need:ident $($option:ident $(($argument:expr))?)* => $($module:ident)::+;
    )*})*) => {$($(
        #[doc = $summary]
        pub fn $name($($parameter: &str,)* $(body: &crate::$body)?) -> request_type!($kind $($reply)? $($result)?) {
            Request::new(Method::$method, format!($path, $($parameter = segment($parameter)),*), &[$(stringify!($option)),*])$(.with_body::<crate::$body>(body))?
        }
    )*)*};
}

crate::with_routes!(request_functions);
