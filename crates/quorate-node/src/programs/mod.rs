//! The programs that Quorate has brought to this host.

pub(crate) mod binary;
pub(crate) mod bundle;
