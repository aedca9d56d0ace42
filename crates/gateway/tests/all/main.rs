//! The gateway over real sockets, each test on loopback addresses of its own.

mod admission;
mod client_addresses;
mod control;
mod exhaustion;
mod hand_over;
mod load;
mod plain_text;
mod switching;
mod tls;
mod tunnels;
mod world;
