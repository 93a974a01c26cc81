//! `cargo xtask package`: the static binary with completions and licences, as a Debian package and as a tarball.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, ensure};

use crate::{build, progress::Progress};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Where each shell looks for completions, below `/usr` and `/usr/local`.
const COMPLETIONS: [(&str, &str); 4] = [
    ("bash", "share/bash-completion/completions/quorate"),
    ("fish", "share/fish/vendor_completions.d/quorate.fish"),
    ("zsh", "share/zsh/vendor-completions/_quorate"),
    ("zsh", "share/zsh/site-functions/_quorate"),
];

/// Builds the packages.
///
/// # Errors
/// If the build fails, or `dpkg-deb` is not installed.
pub fn run() -> Result<ExitCode> {
    let binary = build::quorate(&mut Progress::new(1))?;
    let out = build::target_directory().join("packages");
    write(&binary, &out)?;
    println!("{}", out.display());
    Ok(ExitCode::SUCCESS)
}

fn write(binary: &Path, out: &Path) -> Result<()> {
    if out.exists() {
        fs::remove_dir_all(out)?;
    }
    let put = |name: &str, content: &[u8], mode| -> Result<()> {
        let path = out.join("tree").join(name);
        fs::create_dir_all(path.parent().context("a file has a folder")?)?;
        fs::write(&path, content)?;
        Ok(fs::set_permissions(path, fs::Permissions::from_mode(mode))?)
    };
    let tool = |words: &[&str]| output(Command::new(words[0]).args(&words[1..]).current_dir(out));
    put("usr/bin/quorate", &fs::read(binary)?, 0o755)?;
    for (shell, place) in COMPLETIONS {
        put(
            &format!("usr/{place}"),
            output(Command::new(binary).args(["completion", shell]))?.as_bytes(),
            0o644,
        )?;
    }
    for name in ["CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"] {
        put(
            &format!("usr/share/doc/quorate/{name}"),
            &fs::read(build::root().join(name))?,
            0o644,
        )?;
    }
    let architecture = tool(&["dpkg", "--print-architecture"])?;
    let architecture = architecture.trim();
    let control = format!(
        "Package: quorate\nVersion: {VERSION}\nArchitecture: {architecture}\nMaintainer: Quorate\nSection: admin\nPriority: optional\n\
         Depends: openssh-client\nDescription: highly available control planes for kubeadm clusters\n"
    );
    put("DEBIAN/control", control.as_bytes(), 0o644)?;
    // Folders have the builder's umask.
    tool(&["chmod", "-R", "go=rX", "tree"])?;
    let [deb, tarball] =
        ["deb", "tar.gz"].map(|kind| format!("quorate_{VERSION}_{architecture}.{kind}"));
    tool(&[
        "dpkg-deb",
        "--root-owner-group",
        "-Zgzip",
        "--build",
        "tree",
        &deb,
    ])?;
    tool(&[
        "tar",
        "--owner=0",
        "--group=0",
        "--sort=name",
        "-C",
        "tree/usr",
        "-czf",
        &tarball,
        "bin",
        "share",
    ])?;
    fs::write(
        out.join("SHA256SUMS"),
        tool(&["sha256sum", &deb, &tarball])?,
    )?;
    Ok(fs::remove_dir_all(out.join("tree"))?)
}

fn output(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("failed to start {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_packages_install_the_same_program_and_its_completions() {
        let out = build::target_directory().join("tmp/package-test");
        write(Path::new("/bin/echo"), &out).unwrap();
        let script = "sha256sum --quiet -c SHA256SUMS; dpkg-deb -x *.deb deb; mkdir tar; tar -C tar -xf *.tar.gz; diff -r deb/usr tar; \
                      tar/bin/quorate runs; cat tar/share/bash-completion/completions/quorate";
        let printed = output(Command::new("sh").args(["-ec", script]).current_dir(&out)).unwrap();
        assert_eq!(printed, "runs\ncompletion bash\n");
    }
}
