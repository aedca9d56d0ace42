//! Restores that begin with existing files and fetch only what differs. Files are judged by their
//! content alone.

mod compare;
mod directory;
mod layout;
mod parallel;
mod patch;
mod replica;
#[cfg(test)]
mod tests;
mod verbs;
