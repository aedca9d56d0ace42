//! Wrappers around a runtime, for behaviour that applies to all its calls and so does not belong in
//! a driver.

pub mod trace;
