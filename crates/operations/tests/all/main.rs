//! The journal and its runner over real stores, and the loops over toys with known faults.

mod adoption;
mod children;
mod ends;
mod harness;
mod history;
mod locks;
mod postgres;
mod stuck;
mod support;
mod toys;
