//! Cases that only this engine has.
