//! Tests the client with a TLS server in this process that responds correctly, incorrectly or not at all.

mod applying;
mod calls;
mod fake;
mod losing;
mod watching;
