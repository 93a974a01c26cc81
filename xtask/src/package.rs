//! `cargo xtask package`: the static binary with its programs for hosts, man pages, completions, a systemd unit and licences, as a Debian package, an RPM and a tarball.

mod man;

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, ensure};

use crate::{build, machine, operator, progress::Progress};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const SUMMARY: &str = "highly available control planes for kubeadm clusters";

/// The programs that write packages, and their Debian packages.
const TOOLS: [(&str, &str); 2] = [("dpkg-deb", "dpkg"), ("rpmbuild", "rpm")];

/// The load balancer's unit, below `/usr` and `/usr/local`. No package enables it.
const UNIT: &str = "lib/systemd/system/quorate-lb.service";

/// Where each shell looks for completions, below `/usr` and `/usr/local`.
const COMPLETIONS: [(&str, &str); 4] = [
    ("bash", "share/bash-completion/completions/quorate"),
    ("fish", "share/fish/vendor_completions.d/quorate.fish"),
    ("zsh", "share/zsh/vendor-completions/_quorate"),
    ("zsh", "share/zsh/site-functions/_quorate"),
];

/// Runs the packaged program with these arguments, and returns its output.
type Quorate<'a> = dyn Fn(&[&str]) -> Result<String> + 'a;

/// A processor for which there are packages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Arch {
    #[value(alias = "x86_64")]
    Amd64,
    #[value(alias = "aarch64")]
    Arm64,
}

impl Arch {
    const ALL: [Self; 2] = [Self::Amd64, Self::Arm64];

    fn here() -> Option<Self> {
        clap::ValueEnum::from_str(std::env::consts::ARCH, false).ok()
    }

    /// Its name in Debian.
    fn debian(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// Its name in RPM, Rust and `uname -m`.
    fn machine(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }
}

/// What to package.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Package this binary instead of building one. It must run on this machine, and should be statically linked. It manages only hosts with its own processor.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The processor of the operator's machine. Default: this machine's. Another one needs QEMU.
    #[arg(long, conflicts_with = "binary")]
    arch: Option<Arch>,
}

/// Builds the packages.
///
/// # Errors
/// If the build fails, or a program that it needs is not installed.
pub fn run(options: &Options) -> Result<ExitCode> {
    let arch = options.arch.or_else(Arch::here);
    let arch = arch.context("there are no packages for this machine's processor: use --arch")?;
    let is_cross = Some(arch) != Arch::here();
    expect_tools(options.binary.is_none(), is_cross.then_some(arch))?;
    let programs = build::target_directory().join("host-programs");
    let binary = match &options.binary {
        Some(binary) => std::path::absolute(binary)?,
        None => with_host_programs(arch, &programs)?,
    };
    let programs = options.binary.is_none().then_some(programs);
    // The help shows the program's name and the values of variables, and follows the width and colours that they set.
    let quorate = |arguments: &[&str]| {
        let mut command = Command::new(&binary);
        if is_cross {
            command = Command::new(format!("qemu-{}", arch.machine()));
            command.args(["-0", "quorate"]).arg(&binary);
        }
        output(command.arg0("quorate").args(arguments).env_clear())
    };
    let folder = match is_cross {
        true => format!("packages-{}", arch.debian()),
        false => "packages".to_owned(),
    };
    let out = std::path::absolute(build::target_directory().join(folder))?;
    write(&binary, programs.as_deref(), arch, &quorate, &out, true)?;
    println!("{}", out.display());
    Ok(ExitCode::SUCCESS)
}

/// Builds the programs for hosts into `prefix`, and then the operator's program with their hashes.
fn with_host_programs(arch: Arch, prefix: &Path) -> Result<PathBuf> {
    let mut progress = Progress::open();
    let mut programs = Vec::new();
    for machine in Arch::ALL.map(Arch::machine) {
        programs.push((machine, build::quorate_for(&mut progress, machine, None)?));
    }
    let native = programs
        .iter()
        .find(|(machine, _)| *machine == std::env::consts::ARCH);
    let (_, native) = native.context("packages are built on x86-64 or arm64")?;
    let pins = operator::pin(prefix, native, &programs)?;
    build::quorate_for(&mut progress, arch.machine(), Some(&pins))
}

/// Fails with the command that installs what is missing. `emulated`: the packages' processor, if it is not this machine's.
fn expect_tools(builds: bool, emulated: Option<Arch>) -> Result<()> {
    let missing = TOOLS.iter().filter(|(tool, _)| !machine::on_path(tool));
    let mut missing: Vec<_> = missing.map(|(_, package)| (*package).to_owned()).collect();
    for arch in Arch::ALL
        .into_iter()
        .filter(|arch| builds && Some(*arch) != Arch::here())
    {
        let (name, debian) = (arch.machine(), arch.debian());
        if !machine::on_path(&format!("{name}-linux-gnu-gcc")) {
            let name = name.replace('_', "-");
            missing.push(format!("gcc-{name}-linux-gnu libc6-dev-{debian}-cross"));
        }
    }
    if emulated.is_some_and(|arch| !machine::on_path(&format!("qemu-{}", arch.machine()))) {
        missing.push("qemu-user".to_owned());
    }
    ensure!(
        missing.is_empty(),
        "Debian packages are missing; run: sudo apt-get install -y --no-install-recommends {}",
        missing.join(" ")
    );
    Ok(())
}

/// `programs`: the prefix with the programs for hosts.
fn write(
    binary: &Path,
    programs: Option<&Path>,
    arch: Arch,
    quorate: &Quorate<'_>,
    out: &Path,
    with_rpm: bool,
) -> Result<()> {
    let unit = |prefix: &str| {
        let program = format!("{prefix}/bin/quorate");
        quorate(&["lb", "unit", "--program", &program])
    };
    let program =
        fs::read(binary).with_context(|| format!("failed to read {}", binary.display()))?;
    let mut files = vec![(UNIT.to_owned(), unit("/usr")?)];
    let local_unit = unit("/usr/local")?;
    for (shell, place) in COMPLETIONS {
        files.push((place.to_owned(), quorate(&["completion", shell])?));
    }
    for (name, page) in man::pages(quorate)? {
        files.push((format!("share/man/man1/{name}"), page));
    }
    for name in ["CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"] {
        let text = fs::read_to_string(build::root().join(name))?;
        files.push((format!("share/doc/quorate/{name}"), text));
    }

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
    put("usr/bin/quorate", &program, 0o755)?;
    let folder = operator::FOLDER;
    for file in programs
        .map(|prefix| fs::read_dir(prefix.join(folder)))
        .transpose()?
        .into_iter()
        .flatten()
    {
        let file = file?;
        let name = format!("usr/{folder}/{}", file.file_name().display());
        put(
            &name,
            &fs::read(file.path())?,
            if name.ends_with("/pins") {
                0o644
            } else {
                0o755
            },
        )?;
    }
    for (name, text) in files {
        put(&format!("usr/{name}"), text.as_bytes(), 0o644)?;
    }
    tool(&["gzip", "-9nr", "tree/usr/share/man"])?;
    let architecture = arch.debian();
    let control = format!(
        "Package: quorate\nVersion: {VERSION}\nArchitecture: {architecture}\nMaintainer: Quorate\nSection: admin\nPriority: optional\n\
         Depends: openssh-client\nDescription: {SUMMARY}\n"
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
    let rpm = with_rpm
        .then(|| rpm(out, arch, programs.is_some()))
        .transpose()?;
    // The tarball is for `/usr/local`.
    put(&format!("usr/{UNIT}"), local_unit.as_bytes(), 0o644)?;
    let mut tar = vec![
        "tar",
        "--owner=0",
        "--group=0",
        "--sort=name",
        "-C",
        "tree/usr",
        "-czf",
        &tarball,
        "bin",
        "lib",
        "share",
    ];
    tar.extend(programs.map(|_| "libexec"));
    tool(&tar)?;
    let mut sums = vec!["sha256sum", &deb, &tarball];
    sums.extend(rpm.as_deref());
    fs::write(out.join("SHA256SUMS"), tool(&sums)?)?;
    Ok(fs::remove_dir_all(out.join("tree"))?)
}

/// Packs `tree/usr` in `out` as an RPM, and returns the name of the file.
fn rpm(out: &Path, arch: Arch, has_programs: bool) -> Result<String> {
    // RPM allows no hyphen, and sorts a version with `~` before its release.
    let version = VERSION.replace('-', "~");
    let name = format!("quorate-{version}-1.{}.rpm", arch.machine());
    let completions = COMPLETIONS.map(|(_, place)| format!("/usr/{place}"));
    let spec = format!(
        "\
# The binary stays as it is, because its hash identifies it on hosts.
%global __os_install_post %{{nil}}
%global debug_package %{{nil}}
%global _build_id_links none
%global _binary_payload w6.gzdio
%global _buildhost localhost
Name: quorate
Version: {version}
Release: 1
Summary: {SUMMARY}
License: {license}
AutoReqProv: no
Requires: openssh-clients

%description
Quorate creates and maintains {SUMMARY}.

%install
cp -a \"$QUORATE_TREE/usr\" \"$RPM_BUILD_ROOT\"

%files
%defattr(-,root,root,-)
/usr/bin/quorate
{programs}
/usr/{UNIT}
{completions}
%doc /usr/share/man/man1/*
%dir /usr/share/doc/quorate
%doc /usr/share/doc/quorate/CHANGELOG.md
%license /usr/share/doc/quorate/LICENSE-*
",
        license = env!("CARGO_PKG_LICENSE"),
        programs = if has_programs {
            format!("/usr/{}", operator::FOLDER)
        } else {
            String::new()
        },
        completions = completions.join("\n"),
    );
    let work = out.join("rpmbuild");
    fs::create_dir(&work)?;
    fs::write(work.join("quorate.spec"), spec)?;
    let mut command = Command::new("rpmbuild");
    command
        .current_dir(&work)
        .env("QUORATE_TREE", out.join("tree"));
    for directory in ["_topdir", "_tmppath", "_rpmdir", "_dbpath"] {
        command.arg(format!("--define={directory} {}", work.display()));
    }
    command.arg(format!("--define=_rpmfilename {name}"));
    output(command.args(["--target", arch.machine(), "-bb", "quorate.spec"]))?;
    fs::rename(work.join(&name), out.join(&name))?;
    fs::remove_dir_all(work)?;
    Ok(name)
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

    /// The RPM is only checked on a machine with `rpmbuild`.
    #[test]
    fn all_packages_install_the_same_files() {
        let out = build::target_directory().join("tmp/package-test");
        let quorate = |arguments: &[&str]| {
            Ok(match arguments {
                ["--help"] => "Does things\n\nUsage: quorate\n".to_owned(),
                _ => arguments.join(" ") + "\n",
            })
        };
        let with_rpm = machine::on_path("rpmbuild");
        let programs = build::target_directory().join("tmp/package-programs");
        fs::create_dir_all(programs.join(operator::FOLDER)).unwrap();
        fs::copy(
            "/bin/echo",
            programs.join(operator::FOLDER).join("quorate-x86_64"),
        )
        .unwrap();
        write(
            Path::new("/bin/echo"),
            Some(&programs),
            Arch::here().unwrap(),
            &quorate,
            &out,
            with_rpm,
        )
        .unwrap();
        let sh =
            |script| output(Command::new("sh").args(["-ec", script]).current_dir(&out)).unwrap();
        let printed = sh(
            "sha256sum --quiet -c SHA256SUMS; dpkg-deb -x *.deb deb; mkdir tar; tar -C tar -xf *.tar.gz; \
             diff -r -x '*.service' deb/usr tar; tar/bin/quorate $(tar/libexec/quorate/quorate-x86_64 runs); cat tar/share/bash-completion/completions/quorate; \
             cat deb/usr/lib/systemd/system/* tar/lib/systemd/system/*; zcat tar/share/man/man1/quorate.1.gz | grep -x 'Does things'",
        );
        assert_eq!(
            printed,
            "runs\ncompletion bash\nlb unit --program /usr/bin/quorate\nlb unit --program /usr/local/bin/quorate\nDoes things\n"
        );
        if with_rpm {
            sh(
                "grep -q rpm SHA256SUMS; mkdir rpm; cat *.rpm | rpm2archive - | tar -C rpm -xz; diff -r deb rpm",
            );
        }
    }
}
