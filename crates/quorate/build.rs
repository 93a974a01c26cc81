//! Finds the commit, and sets `cfg(linux)` if the parts that need Linux are included.
//!
//! Also links the release build of the `quorate` binary statically, because it is copied to hosts with other C libraries.
//!
//! The usual way is `-C target-feature=+crt-static`, but a package cannot set that flag for `cargo install`. This script gives the linker the same
//! input: it adds `-static-pie`, and a search directory in which each shared library of the C runtime is a linker script that names the archives.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// The libraries that rustc passes to the linker for `std`, and the archives that replace them. The C library and GCC's runtime refer to each other.
const LIBRARIES: [(&str, &str); 7] = [
    ("c", "-l:libc.a -l:libgcc_eh.a -l:libgcc.a"),
    ("dl", "-l:libdl.a"),
    ("gcc_s", "-l:libgcc_eh.a -l:libgcc.a"),
    ("m", "-l:libm.a"),
    ("pthread", "-l:libpthread.a"),
    ("rt", "-l:librt.a"),
    ("util", "-l:libutil.a"),
];

/// Shrinks a table of megabytes that each start reads. With glibc before 2.36 the program links and then crashes, so only a run shows that it works.
const PACK_RELOCATIONS: &str = "-Wl,-z,pack-relative-relocs";

/// Needs threads and unwinding, which are the first things to break in a wrong static link. It fails if a dynamic loader has mapped the C library.
const PROBE: &str = r#"fn main() {
    let unwinds = std::thread::spawn(|| if cfg!(panic = "unwind") { std::panic::resume_unwind(Box::new(())) }).join().is_err();
    assert_eq!(unwinds, cfg!(panic = "unwind"));
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    assert!(!maps.contains("/libc.so"), "the linker chose the shared C library");
}"#;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(linux)");
    if variable("CARGO_CFG_TARGET_OS") == "linux" && env::var_os("CARGO_FEATURE_LINUX").is_some() {
        println!("cargo::rustc-cfg=linux");
    }
    println!(
        "cargo::rustc-env=QUORATE_COMMIT={}",
        commit().unwrap_or_default()
    );
    let is_static = variable("CARGO_CFG_TARGET_FEATURE")
        .split(',')
        .any(|feature| feature == "crt-static");
    if variable("PROFILE") != "release"
        || variable("CARGO_CFG_TARGET_OS") != "linux"
        || variable("CARGO_CFG_TARGET_ENV") != "gnu"
    {
        return Ok(());
    }

    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut arguments = Vec::new();
    if !is_static {
        for (name, archives) in LIBRARIES {
            let script = format!("GROUP ( {archives} )\n");
            fs::write(out.join(format!("lib{name}.so")), script)?;
        }
        arguments = vec!["-static-pie".to_owned(), format!("-L{}", out.display())];
        if let Err(error) = probe(&out, &arguments) {
            warn(&error.to_string());
            // A file that never exists makes the next build try again.
            println!("cargo::rerun-if-changed={}", out.join("retry").display());
            return Ok(());
        }
    }
    let packed = [&arguments[..], &[PACK_RELOCATIONS.to_owned()]].concat();
    if is_native() && probe(&out, &packed).is_ok() {
        arguments = packed;
    }
    for argument in arguments {
        println!("cargo::rustc-link-arg-bin=quorate={argument}");
    }
    Ok(())
}

/// `None` for a debug build, which would otherwise be repeated after each commit, and for sources that are not in their own repository.
fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    if variable("PROFILE") != "release"
        || git(&["rev-parse", "--show-prefix"])? != "crates/quorate/"
    {
        return None;
    }
    let sources = [
        "..",
        "../../Cargo.lock",
        "../../bundle",
        "../../docs/runbooks",
    ];
    let moves = ["HEAD", "logs/HEAD"].map(|file| git(&["rev-parse", "--git-path", file]));
    for path in moves.iter().flatten().map(String::as_str).chain(sources) {
        // A missing file would repeat the build every time.
        if Path::new(path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    let changes = git(&[
        &["--no-optional-locks", "status", "--porcelain", "--"][..],
        &sources,
    ]
    .concat())?;
    let dirty = if changes.is_empty() { "" } else { "-dirty" };
    Some(format!(
        "{}{dirty}",
        git(&["rev-parse", "HEAD"])?.get(..12)?
    ))
}

fn is_native() -> bool {
    variable("TARGET") == variable("HOST")
}

/// Links a small program with the linker and the flags of this build, and runs it unless it is for another machine.
fn probe(out: &Path, arguments: &[String]) -> io::Result<()> {
    let (source, program) = (out.join("probe.rs"), out.join("probe"));
    fs::write(&source, PROBE)?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(source).arg("-o").arg(&program);
    rustc.args(["--edition=2021", "--cap-lints=allow"]);
    rustc.args(["--target", &variable("TARGET")]);
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    rustc.args(arguments.iter().map(|it| format!("-Clink-arg={it}")));
    run(&mut rustc)?;
    if is_native() {
        run(&mut Command::new(program))?;
    }
    Ok(())
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{}\n{stderr}", output.status)))
}

fn warn(error: &str) {
    println!(
        "cargo::warning=quorate cannot be linked statically, so it will not run on hosts whose C library is older than this machine's."
    );
    println!(
        "cargo::warning=Install the static C library and build again: libc6-dev on Debian and Ubuntu, glibc-static on Fedora, RHEL and Rocky."
    );
    // The long lines are the linker's command line.
    for line in error.lines().map(str::trim) {
        if (1..300).contains(&line.len()) {
            println!("cargo::warning=  test program: {line}");
        }
    }
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
