//! Collects the additional files for the images of kube-proxy and Flannel from a Debian root: `nft`, `iptables`, `ip`, `conntrack`, a shell and `cp`,
//! with their libraries. Start at [`NetworkRoot::read`].
//!
//! The files of the root are only read and never executed, because it may have another Debian version.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use thiserror::Error;

use crate::arch::Arch;
use crate::digest::{Inputs, hash_file};
use crate::elf::{Needs, arch_of};
use crate::image::{Entry, Tree};

/// A program of the network images and the Debian package it comes from.
struct Program {
    name: &'static str,
    package: &'static str,
    /// Additional names of the program in the image.
    links: &'static [&'static str],
}

const PROGRAMS: &[Program] = &[
    Program {
        name: "nft",
        package: "nftables",
        links: &[],
    },
    Program {
        name: "xtables-nft-multi",
        package: "iptables",
        links: &[
            "iptables",
            "iptables-save",
            "iptables-restore",
            "ip6tables",
            "ip6tables-save",
            "ip6tables-restore",
            "iptables-nft",
            "iptables-nft-save",
            "iptables-nft-restore",
            "ip6tables-nft",
            "ip6tables-nft-save",
            "ip6tables-nft-restore",
        ],
    },
    Program {
        name: "ip",
        package: "iproute2",
        links: &[],
    },
    Program {
        name: "conntrack",
        package: "conntrack",
        links: &[],
    },
    Program {
        name: "dash",
        package: "dash",
        links: &["sh"],
    },
    Program {
        name: "cp",
        package: "coreutils",
        links: &[],
    },
];

/// The protocols that `nft` and `iptables` look up by name. The list is defined here because an administrator may have changed `/etc/protocols`.
const PROTOCOLS: &str = "ip 0 IP\nicmp 1 ICMP\nigmp 2 IGMP\nipencap 4 IP-ENCAP\ntcp 6 TCP\nudp 17 UDP\ndccp 33 DCCP\n\
ipv6 41 IPv6\ngre 47 GRE\nesp 50 IPSEC-ESP\nah 51 IPSEC-AH\nipv6-icmp 58 IPv6-ICMP\nsctp 132 SCTP\nudplite 136 UDPLite\n";

/// The directories in the root where programs are searched.
const PROGRAM_FOLDERS: [&str; 4] = ["usr/sbin", "usr/bin", "sbin", "bin"];

/// The most symbolic links that are followed before an error. The kernel has the same limit.
const LINKS_MAX: usize = 40;

/// Why the files for the network images could not be collected.
#[derive(Debug, Error)]
pub enum NetworkRootError {
    /// The directory is not a Debian root.
    #[error(
        "{root} is not a Debian system: {file} is missing\nhint: name a Debian root folder, such as one made by debootstrap"
    )]
    NotDebian {
        /// The directory.
        root: PathBuf,
        /// The missing file, which every Debian system has.
        file: &'static str,
    },
    /// Programs are missing.
    #[error("{root} lacks programs the network images need\nhint: in it, run `apt-get install --no-install-recommends {packages}`", packages = .packages.join(" "))]
    Missing {
        /// The directory.
        root: PathBuf,
        /// The packages that contain them.
        packages: Vec<String>,
    },
    /// A program or library is for another processor than the bundle.
    #[error(
        "{file} is not for {arch}\nhint: name a Debian root folder for {arch} with `--debian-root`, or leave that option out"
    )]
    OtherArch {
        /// The file.
        file: PathBuf,
        /// The processor of the bundle.
        arch: Arch,
    },
    /// A library that one of the programs needs is not in the root.
    #[error("{needed_by} needs {library}, which is in no library folder of {root}")]
    Library {
        /// The directory.
        root: PathBuf,
        /// The file name of the library.
        library: String,
        /// The file that needs it.
        needed_by: String,
    },
    /// A file could not be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        err: io::Error,
    },
}

/// The Debian packages that the network images need.
pub(crate) fn packages() -> Vec<&'static str> {
    PROGRAMS.iter().map(|program| program.package).collect()
}

/// Those that `root` lacks.
fn missing_packages(root: &Path) -> Vec<String> {
    let root = Root(root);
    let missing = PROGRAMS
        .iter()
        .filter(|program| root.program(program.name).is_none());
    missing
        .map(|program| program.package.to_owned())
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// The files of the network images.
#[derive(Debug, Clone)]
pub(crate) struct NetworkRoot {
    pub(crate) tree: Tree,
    /// The version of each package from which a file was copied.
    pub(crate) packages: BTreeMap<String, String>,
}

impl NetworkRoot {
    /// Collects programs and libraries from a Debian root for an image of `arch`.
    ///
    /// # Errors
    /// If the directory is not a Debian root, is for another processor, lacks a program or a library, or cannot be read.
    pub(crate) fn read(root: &Path, arch: Arch) -> Result<Self, NetworkRootError> {
        let status = root.join("var/lib/dpkg/status");
        if !status.is_file() {
            return Err(NetworkRootError::NotDebian {
                root: root.to_owned(),
                file: "/var/lib/dpkg/status",
            });
        }
        let packages = missing_packages(root);
        if !packages.is_empty() {
            return Err(NetworkRootError::Missing {
                root: root.to_owned(),
                packages,
            });
        }
        let mut gathering = Gathering {
            root: Root(root),
            arch,
            files: BTreeMap::new(),
        };
        let mut links = Vec::new();
        for program in PROGRAMS {
            let path = gathering
                .root
                .program(program.name)
                .expect("missing_packages found it");
            let folder = under_usr(
                path.strip_suffix(program.name)
                    .expect("a program's path ends with its name"),
            );
            links.extend(
                program
                    .links
                    .iter()
                    .map(|link| (format!("{folder}{link}"), program.name)),
            );
            gathering.add(path)?;
        }
        let modules = format!("usr/lib/{}/xtables", arch.triplet());
        for module in gathering
            .root
            .list(&modules)
            .map_err(|err| read_error(&root.join(&modules), err))?
        {
            // The files are libxt_NAME.so and libipt_NAME.so. Some are links to others.
            if module.ends_with(".so") {
                gathering.add(format!("{modules}/{module}"))?;
            }
        }
        let files = gathering.files;

        let mut tree = Tree::default();
        put_files(&mut tree, &files);
        tree.put("tmp", Entry::Folder { mode: 0o1777 });
        tree.put("run", Entry::Folder { mode: 0o755 });
        tree.put("etc/protocols", Entry::Text(PROTOCOLS));
        tree.put("etc/passwd", Entry::Text("root:x:0:0:root:/:/bin/sh\n"));
        tree.put("etc/group", Entry::Text("root:x:0:\n"));
        for (path, program) in links {
            tree.put(&path, Entry::Link(program.to_owned()));
        }
        let packages = owners(root, files.values())?;
        Ok(Self { tree, packages })
    }

    /// Adds the content of every file to a digest, so that the image is built again after a package upgrade.
    pub(crate) fn add_to(&self, inputs: &mut Inputs) -> Result<(), NetworkRootError> {
        for (path, entry) in self.tree.entries() {
            match entry {
                Entry::File { from, mode } => {
                    let content =
                        hash_file(from, &mut |_| {}).map_err(|err| read_error(from, err))?;
                    inputs.add(path, format!("{mode:o} {}", content.sha256));
                }
                other => inputs.add(path, format!("{other:?}")),
            }
        }
        for (package, version) in &self.packages {
            inputs.add(package, version);
        }
        Ok(())
    }
}

/// Adds the loader and the libraries that a program needs from a Debian root to its image.
///
/// # Errors
/// If the program or one of these files cannot be read, or is for another processor.
pub(crate) fn add_libraries(
    tree: &mut Tree,
    program: &Path,
    root: &Path,
    arch: Arch,
) -> Result<(), NetworkRootError> {
    let mut gathering = Gathering {
        root: Root(root),
        arch,
        files: BTreeMap::new(),
    };
    for path in gathering.needs(program, &program.to_string_lossy())? {
        gathering.add(path)?;
    }
    put_files(tree, &gathering.files);
    Ok(())
}

/// Adds gathered files below `usr`, and the links through which programs find them there.
fn put_files(tree: &mut Tree, files: &BTreeMap<String, PathBuf>) {
    for link in ["bin", "sbin", "lib", "lib64"] {
        tree.put(link, Entry::Link(format!("usr/{link}")));
    }
    for (path, from) in files {
        let runs = path.contains("/bin/") || path.contains("/sbin/") || path.contains("/ld-");
        let (from, mode) = (from.clone(), if runs { 0o755 } else { 0o644 });
        tree.put(path, Entry::File { from, mode });
    }
}

struct Gathering<'a> {
    root: Root<'a>,
    arch: Arch,
    /// The path in the image (below `usr`), and the path on this machine.
    files: BTreeMap<String, PathBuf>,
}

impl Gathering<'_> {
    /// Adds a file and, recursively, all libraries that it needs.
    fn add(&mut self, path: String) -> Result<(), NetworkRootError> {
        let mut todo = vec![path];
        while let Some(path) = todo.pop() {
            let in_image = under_usr(&path);
            if self.files.contains_key(&in_image) {
                continue;
            }
            let from = self
                .root
                .resolve(&path)
                .map_err(|err| read_error(&self.root.0.join(&path), err))?;
            todo.extend(self.needs(&from, &path)?);
            self.files.insert(in_image, from);
        }
        Ok(())
    }

    /// The paths in the root of a file's loader and libraries. Errors call the file `name`.
    fn needs(&self, file: &Path, name: &str) -> Result<Vec<String>, NetworkRootError> {
        let bytes = fs::read(file).map_err(|err| read_error(file, err))?;
        let needs = Needs::of(&bytes).map_err(|err| read_error(file, err))?;
        if arch_of(&bytes) != Some(self.arch) {
            let (file, arch) = (file.to_owned(), self.arch);
            return Err(NetworkRootError::OtherArch { file, arch });
        }
        let loader = needs.loader.iter();
        let libraries = needs.libraries.iter();
        loader
            .map(|loader| Ok(loader.trim_start_matches('/').to_owned()))
            .chain(libraries.map(|library| self.library(library, &needs.folders, name)))
            .collect()
    }

    fn library(
        &self,
        name: &str,
        folders: &[String],
        needed_by: &str,
    ) -> Result<String, NetworkRootError> {
        let triplet = self.arch.triplet();
        let usual = [
            format!("usr/lib/{triplet}"),
            format!("lib/{triplet}"),
            "usr/lib".into(),
            "usr/lib64".into(),
            "lib".into(),
        ];
        let own = folders
            .iter()
            .filter(|folder| folder.starts_with('/'))
            .map(|folder| folder.trim_matches('/').to_owned());
        own.chain(usual)
            .map(|folder| format!("{folder}/{name}"))
            .find(|path| self.root.resolve(path).is_ok_and(|file| file.is_file()))
            .ok_or_else(|| NetworkRootError::Library {
                root: self.root.0.to_owned(),
                library: name.to_owned(),
                needed_by: needed_by.to_owned(),
            })
    }
}

/// A directory that is the `/` of a system. Links in it are resolved as on that system.
struct Root<'a>(&'a Path);

impl Root<'_> {
    fn program(&self, name: &str) -> Option<String> {
        PROGRAM_FOLDERS
            .iter()
            .map(|folder| format!("{folder}/{name}"))
            .find(|path| self.resolve(path).is_ok_and(|file| file.is_file()))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.resolve(folder)?)? {
            names.extend(entry?.file_name().into_string().ok());
        }
        names.sort();
        Ok(names)
    }

    /// Resolves a path of that system to a file. Follows every link inside the root.
    fn resolve(&self, path: &str) -> io::Result<PathBuf> {
        let mut todo: Vec<PathBuf> = vec![path.into()];
        let mut done = PathBuf::new();
        let mut links = 0;
        while let Some(path) = todo.pop() {
            let mut parts = path.components();
            let Some(first) = parts.next() else { continue };
            let rest = parts.as_path().to_owned();
            todo.push(rest);
            match first {
                Component::RootDir => done = PathBuf::new(),
                // `..` at the top of the root has no effect, as on any system.
                Component::ParentDir => drop(done.pop()),
                Component::CurDir | Component::Prefix(_) => {}
                Component::Normal(name) => {
                    let here = self.0.join(&done).join(name);
                    if fs::symlink_metadata(&here)?.is_symlink() {
                        links += 1;
                        if links > LINKS_MAX {
                            return Err(io::Error::new(
                                io::ErrorKind::InvalidInput,
                                "too many symbolic links",
                            ));
                        }
                        todo.push(fs::read_link(&here)?);
                    } else {
                        done.push(name);
                    }
                }
            }
        }
        Ok(self.0.join(done))
    }
}

/// Debian has a merged `/usr`: `/lib/x` and `/usr/lib/x` are the same file. In the image it is below `usr`.
fn under_usr(path: &str) -> String {
    let path = path.trim_start_matches('/');
    if path.starts_with("usr/") {
        path.to_owned()
    } else {
        format!("usr/{path}")
    }
}

/// Returns the name and version of each package that owns one of the files.
fn owners<'a>(
    root: &Path,
    files: impl Iterator<Item = &'a PathBuf>,
) -> Result<BTreeMap<String, String>, NetworkRootError> {
    let wanted: BTreeSet<String> = files
        .filter_map(|file| file.strip_prefix(root).ok())
        .filter_map(|path| path.to_str().map(under_usr))
        .collect();
    let mut names = BTreeSet::new();
    let info = root.join("var/lib/dpkg/info");
    for entry in fs::read_dir(&info).map_err(|err| read_error(&info, err))? {
        let path = entry.map_err(|err| read_error(&info, err))?.path();
        let Some(package) = path
            .file_name()
            .and_then(|name| name.to_str())
            .and_then(|name| name.strip_suffix(".list"))
        else {
            continue;
        };
        let list = fs::read(&path).map_err(|err| read_error(&path, err))?;
        if String::from_utf8_lossy(&list)
            .lines()
            .any(|line| wanted.contains(&under_usr(line)))
        {
            // The name is libc6:amd64 if packages for several architectures can be installed together.
            names.insert(package.split(':').next().unwrap_or(package).to_owned());
        }
    }
    let status = root.join("var/lib/dpkg/status");
    let status = fs::read(&status).map_err(|err| read_error(&status, err))?;
    let status = String::from_utf8_lossy(&status);
    let field = |stanza: &str, name: &str| {
        stanza.lines().find_map(|line| {
            line.strip_prefix(name)?
                .strip_prefix(": ")
                .map(str::to_owned)
        })
    };
    Ok(status
        .split("\n\n")
        .filter_map(|stanza| Some((field(stanza, "Package")?, field(stanza, "Version")?)))
        .filter(|(package, _)| names.contains(package))
        .collect())
}

fn read_error(path: &Path, err: io::Error) -> NetworkRootError {
    NetworkRootError::Read {
        path: path.to_owned(),
        err,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn links_stay_inside_the_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        fs::create_dir_all(root.join("usr/lib")).unwrap();
        fs::write(root.join("usr/lib/libx.so.1.2"), b"x").unwrap();
        symlink("usr/lib", root.join("lib")).unwrap();
        symlink("/lib/libx.so.1", root.join("usr/lib/libx.so")).unwrap();
        symlink(
            "../../../../usr/lib/libx.so.1.2",
            root.join("usr/lib/libx.so.1"),
        )
        .unwrap();
        symlink("loop", root.join("loop")).unwrap();
        let at = Root(root);
        assert_eq!(
            at.resolve("lib/libx.so").unwrap(),
            root.join("usr/lib/libx.so.1.2")
        );
        assert!(at.resolve("loop").is_err());
        assert!(at.resolve("lib/absent").is_err());
    }

    #[test]
    fn names_what_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let err = NetworkRoot::read(root, Arch::Amd64).unwrap_err();
        assert!(err.to_string().contains("is not a Debian system"), "{err}");

        for folder in ["var/lib/dpkg/info", "usr/sbin", "usr/bin"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        fs::write(root.join("var/lib/dpkg/status"), "").unwrap();
        for program in PROGRAMS
            .iter()
            .filter(|program| program.package != "iptables")
        {
            fs::write(root.join("usr/sbin").join(program.name), b"").unwrap();
        }
        assert_eq!(missing_packages(root), ["iptables"]);
        let err = NetworkRoot::read(root, Arch::Amd64).unwrap_err();
        assert!(
            err.to_string()
                .contains("apt-get install --no-install-recommends iptables"),
            "{err}"
        );

        fs::write(root.join("usr/sbin/xtables-nft-multi"), b"").unwrap();
        // The header of a program for x86-64 without segments.
        let mut program = b"\x7fELF\x02\x01".to_vec();
        program.resize(64, 0);
        program[18] = 62;
        fs::write(root.join("usr/sbin/nft"), program).unwrap();
        let err = NetworkRoot::read(root, Arch::Arm64).unwrap_err();
        assert!(err.to_string().contains("nft is not for arm64"), "{err}");
    }

    #[test]
    fn finds_the_owners_of_files() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        fs::create_dir_all(root.join("var/lib/dpkg/info")).unwrap();
        fs::write(
            root.join("var/lib/dpkg/info/libc6:amd64.list"),
            "/.\n/lib\n/lib/libc.so.6\n",
        )
        .unwrap();
        fs::write(
            root.join("var/lib/dpkg/info/other.list"),
            "/usr/bin/other\n",
        )
        .unwrap();
        let status = "Package: libc6\nStatus: install ok installed\nVersion: 2.36-9\n\nPackage: other\nVersion: 1\n";
        fs::write(root.join("var/lib/dpkg/status"), status).unwrap();
        let files = [root.join("usr/lib/libc.so.6")];
        let owners = owners(root, files.iter()).unwrap();
        assert_eq!(
            owners,
            BTreeMap::from([("libc6".to_owned(), "2.36-9".to_owned())])
        );
    }
}
