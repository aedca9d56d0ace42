//! Delta restores begin with existing files and fetch only what differs. Each file is judged by its
//! content; its times only tell whether it has to be read a second time.

mod ahead;
mod chunk_store;
mod compare;
pub mod comparison;
mod directory;
mod layout;
mod parallel;
mod patch;
mod replica;
mod stamp;
#[cfg(test)]
mod tests;
mod verbs;
