//! Lists the commands that have destroyed keys, and brings those keys back.

mod bursts;
mod driver;
mod primaries;
mod publish;
mod read;
mod save;
mod saved_keys;
mod stage;
