//! The program for operators: its pinned programs for hosts, its build without the parts that need Linux, and its build for macOS.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::{
    build,
    progress::Progress,
    pypi::{Python, Tool},
};

/// The folder of the programs for hosts, from the prefix that has `bin/quorate`.
pub const FOLDER: &str = "libexec/quorate";

/// A C compiler and a linker for macOS.
const ZIG: Tool = Tool {
    folder: "zig",
    packages: "cargo-zigbuild==0.25.1 ziglang==0.17.1",
    python: Python::Current,
};

/// What the linker has to know of the only framework in use, which has the name of the time zone. Zig has no SDK.
const CORE_FOUNDATION: &str = "--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: /System/Library/Frameworks/CoreFoundation.framework/Versions/A/CoreFoundation
exports:
  - targets: [ arm64-macos ]
    symbols: [ _CFRelease, _CFStringGetBytes, _CFStringGetCStringPtr, _CFStringGetLength, _CFTimeZoneCopySystem, _CFTimeZoneGetName,
               _CFTimeZoneResetSystem ]
...
";

/// Puts programs for hosts, by processor, into [`FOLDER`] of an empty prefix. Returns the text for [`build::PINS`], which that folder has as `pins`.
/// `native` is the one that runs here.
///
/// # Errors
/// If a file cannot be written.
pub fn pin(prefix: &Path, native: &Path, programs: &[(&str, PathBuf)]) -> Result<String> {
    let folder = prefix.join(FOLDER);
    if prefix.exists() {
        fs::remove_dir_all(prefix)?;
    }
    fs::create_dir_all(&folder)?;
    let version = Command::new(native)
        .args(["version", "-o", "json"])
        .output()?;
    let version: serde_json::Value =
        serde_json::from_slice(&version.stdout).context("the program names no version")?;
    let mut pins = format!(
        "commit={}\n",
        version["commit"].as_str().unwrap_or_default()
    );
    for (processor, program) in programs {
        let copy = folder.join(format!("quorate-{processor}"));
        fs::copy(program, &copy)
            .with_context(|| format!("failed to copy {}", program.display()))?;
        let sum = Command::new("sha256sum")
            .stdin(fs::File::open(&copy)?)
            .output()?;
        let hash = sum
            .stdout
            .get(..64)
            .context("`sha256sum` printed no hash")?;
        pins += &format!("{processor}={}\n", String::from_utf8_lossy(hash));
    }
    fs::write(folder.join("pins"), &pins)?;
    Ok(pins)
}

/// Installs the build without the parts that need Linux, with `release` as its program for hosts, and returns its path. The program for the other
/// processor is a copy with another header, which is enough to be chosen by mistake.
///
/// # Errors
/// If the build fails.
pub fn without_linux(progress: &mut Progress, release: &Path) -> Result<PathBuf> {
    let target = build::target_directory();
    let (prefix, decoy) = (target.join("operator"), target.join("decoy"));
    let (other, machine_number) = match std::env::consts::ARCH {
        "x86_64" => ("aarch64", 183),
        _ => ("x86_64", 62),
    };
    let mut bytes = fs::read(release)?;
    bytes[18] = machine_number;
    fs::write(&decoy, bytes)?;
    let programs = [
        (std::env::consts::ARCH, release.to_owned()),
        (other, decoy.clone()),
    ];
    let pins = pin(&prefix, release, &programs)?;
    fs::remove_file(decoy)?;

    let options = ["--locked", "--package", "quorate", "--no-default-features"];
    let tree = build::cargo(&["tree", "--edges", "normal"])
        .args(options)
        .output()?;
    let tree = String::from_utf8_lossy(&tree.stdout);
    ensure!(
        tree.contains("quorate-exec ")
            && !["node", "lb", "local"]
                .iter()
                .any(|name| tree.contains(&format!("quorate-{name} "))),
        "the operator's program depends on a crate that needs Linux:\n{tree}"
    );
    // Both builds write the same file, and later jobs need the complete program there.
    let (built, kept) = (target.join("debug/quorate"), prefix.join("complete"));
    let program = prefix.join("bin/quorate");
    fs::create_dir(prefix.join("bin"))?;
    fs::rename(&built, &kept)?;
    let result = progress
        .build(
            "Build the operator's program",
            build::cargo(&["build"])
                .args(options)
                .env(build::PINS, pins),
        )
        .and_then(|()| Ok(fs::rename(&built, &program)?));
    fs::rename(kept, built)?;
    result.map(|()| program)
}

/// Compiles and links the program for macOS on arm64, with default features, as `cargo install` there does. Nothing here can run it.
///
/// # Errors
/// If that fails.
pub fn for_macos(progress: &mut Progress) -> Result<()> {
    const TRIPLE: &str = "aarch64-apple-darwin";
    let compiler = build::compiler_for(progress, TRIPLE)?;
    ZIG.install(progress)?;
    let (tools, frameworks) = (ZIG.place().join("bin"), ZIG.place().join("frameworks"));
    let framework = frameworks.join("CoreFoundation.framework");
    fs::create_dir_all(&framework)?;
    fs::write(framework.join("CoreFoundation.tbd"), CORE_FOUNDATION)?;
    // Zig's wrapper asks the `rustc` on the PATH about the target.
    let folders = compiler
        .parent()
        .filter(|folder| folder.is_dir())
        .into_iter()
        .map(Path::to_owned);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(
        [tools.clone()]
            .into_iter()
            .chain(folders)
            .chain(std::env::split_paths(&path)),
    )?;
    let mut link = Command::new(tools.join("cargo-zigbuild"));
    link.current_dir(build::root())
        .env("PATH", path)
        .env("RUSTC", compiler)
        .args([
            "rustc",
            "--locked",
            "--ignore-rust-version",
            "--package",
            "quorate",
            "--bin",
            "quorate",
            "--target",
            TRIPLE,
            "--",
        ])
        .arg(format!("-Lframework={}", frameworks.display()));
    progress.build("Build quorate for macOS", &mut link)?;
    let program = fs::read(build::target_directory().join(TRIPLE).join("debug/quorate"))?;
    ensure!(
        program.starts_with(&[0xcf, 0xfa, 0xed, 0xfe, 0x0c, 0, 0, 1]),
        "the program is no Mach-O file for arm64"
    );
    Ok(())
}
