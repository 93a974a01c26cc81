//! Container images and their registries.

pub(crate) mod pull;
pub(crate) mod registries;
