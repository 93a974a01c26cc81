//! Names, addresses, versions and other small values that everything else is made of.

pub mod address;
pub mod cgroup;
pub mod diagnostic;
pub(crate) mod digest;
pub mod families;
pub mod name;
pub mod proxies;
pub mod secrets;
pub mod seen;
pub mod text;
pub mod votes;

pub use quorate_base::{image, version};
