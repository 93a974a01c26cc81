//! Backups as files: the [`archive`] format, its encryption ([`keys`]), and archives with their retention in a folder ([`store`]) or a
//! [`bucket`]. This crate talks to no cluster. `docs/reference/backup.md` describes the format.

pub mod age_header;
pub mod archive;
pub mod authority;
pub mod bucket;
pub mod format_1;
mod hashed;
pub mod keys;
mod partial;
mod secrets_check;
mod space;
pub mod store;

pub use hashed::Hashed;
pub use partial::Partial;
pub use secrets_check::SecretsCheck;
pub use space::has_room;
