//! Code that the SQL engines share to explain a query and to advise on indexes. It does no I/O.

pub mod conditions;
pub mod failures;
pub mod indexes;
pub mod tokens;
pub mod tree;
pub mod values;
