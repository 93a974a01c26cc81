//! The version of this program, and the commit that `build.rs` has found.

/// Empty in a debug build, and for sources without their repository. It ends with `-dirty` if files differ from it.
pub const COMMIT: &str = env!("QUORATE_COMMIT");

/// The version with the commit, as `--version` prints it.
pub fn version() -> String {
    match COMMIT {
        "" => env!("CARGO_PKG_VERSION").to_owned(),
        commit => format!("{} (commit {commit})", env!("CARGO_PKG_VERSION")),
    }
}
