//! Keeps the C library from loading modules for name lookups. A statically linked program can crash in them, and hosts have modules of another glibc.

/// Limits lookups of users and hosts to the sources that glibc has built in. Without this, a user from LDAP or an unknown host name would load the
/// other modules of `/etc/nsswitch.conf`. Call it before any thread starts.
pub fn use_built_in_sources() {
    #[cfg(target_env = "gnu")]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        for (database, sources) in [(c"passwd", c"files"), (c"hosts", c"files dns")] {
            // SAFETY: both are valid C strings that live as long as the process. It only fails for an unknown database.
            unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        }
    }
}
