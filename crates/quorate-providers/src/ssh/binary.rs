//! The `quorate` binary that runs on hosts: its processor architecture, and its hash, which is part of its name there.

use std::{
    fs::{self, File, Metadata},
    io::{self, Read as _, Seek as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use quorate_base::{file, sha256::Sha256};

use super::{
    command::{Control, SetupError},
    failure::SshFailure,
};

/// The binaries that hosts run: one for each processor, and at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeBinaries {
    all: Vec<NodeBinary>,
    hashes: Vec<String>,
}

impl NodeBinaries {
    /// `None`: the list is empty.
    pub fn new(all: Vec<NodeBinary>) -> Option<Self> {
        let hashes = all.iter().map(|binary| binary.hash.clone()).collect();
        (!all.is_empty()).then_some(Self { all, hashes })
    }

    /// All of them, in the order in which they were given.
    pub fn all(&self) -> &[NodeBinary] {
        &self.all
    }

    pub(super) fn hashes(&self) -> &[String] {
        &self.hashes
    }

    /// The one for a host, whose `uname -sm` prints `machine`.
    pub(super) fn for_machine(&self, machine: &str) -> Result<&NodeBinary, SshFailure> {
        let found = self.all.iter().find(|binary| binary.machine() == machine);
        found.ok_or_else(|| SshFailure::WrongMachine {
            host: machine.to_owned(),
            binary: Vec::from_iter(self.all.iter().map(NodeBinary::machine)).join(" or "),
        })
    }
}

impl From<NodeBinary> for NodeBinaries {
    fn from(binary: NodeBinary) -> Self {
        Self {
            hashes: vec![binary.hash.clone()],
            all: vec![binary],
        }
    }
}

/// The binary that hosts with one processor run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeBinary {
    path: PathBuf,
    hash: String,
    bytes: u64,
    machine: &'static str,
}

impl NodeBinary {
    /// Reads a binary to get its hash and architecture.
    ///
    /// # Errors
    /// If it cannot be read or is not a 64-bit ELF program.
    pub fn open(path: &Path) -> Result<Self, SetupError> {
        Self::read(path, None)
    }

    /// Like [`Self::open`], but keeps the hash beside the control sockets, if only this user can access them. Hashing takes as long as
    /// observing a cluster.
    ///
    /// # Errors
    /// Like [`Self::open`].
    pub fn open_cached(path: &Path, control: &Control) -> Result<Self, SetupError> {
        Self::read(path, control.prepare().ok().map(|()| control.dir.as_path()))
    }

    fn read(path: &Path, caches: Option<&Path>) -> Result<Self, SetupError> {
        let io_error = |source| SetupError::Io {
            doing: "read",
            path: path.to_owned(),
            source,
        };
        let mut file = File::open(path).map_err(io_error)?;
        let mut head = Vec::new();
        (&mut file)
            .take(20)
            .read_to_end(&mut head)
            .map_err(io_error)?;
        let machine = machine(&head).map_err(|seen| SetupError::NoBinary {
            path: path.to_owned(),
            seen,
        })?;
        let about = file.metadata().map_err(io_error)?;
        let stamp = stamp(&about);
        // It has the last hash, after the stamp of its binary.
        let cache = caches.map(|folder| folder.join(format!("{machine}.sha256")));
        let cache = cache.as_deref();
        let hash = match cache.and_then(|cache| cached(cache, &stamp)) {
            Some(hash) => hash,
            None => {
                file.rewind().map_err(io_error)?;
                let mut hash = Sha256::new();
                io::copy(&mut file, &mut hash).map_err(io_error)?;
                let hash = format!("{:x}", hash.finalize());
                if let Some(cache) = cache {
                    // Without it, the next command is only slower.
                    let _ = file::replace(cache, format!("{stamp}{hash}").as_bytes(), 0o600);
                }
                hash
            }
        };
        Ok(Self {
            path: path.to_owned(),
            hash,
            bytes: about.len(),
            machine,
        })
    }

    /// Path on this machine.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// SHA-256 in hexadecimal. It is part of the file name on hosts.
    pub fn hash(&self) -> &str {
        &self.hash
    }

    /// Its size in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The architecture in the format of `uname -m`: `x86_64`.
    pub fn processor(&self) -> &'static str {
        self.machine
    }

    /// The system and architecture in the format of `uname -sm`: `Linux x86_64`.
    pub fn machine(&self) -> String {
        format!("Linux {}", self.machine)
    }
}

/// What differs after any change of a file. No program can set the time of the last change of an inode.
fn stamp(about: &Metadata) -> String {
    let (device, inode, bytes) = (about.dev(), about.ino(), about.len());
    let (changed_s, changed_ns) = (about.ctime(), about.ctime_nsec());
    format!("{device} {inode} {bytes} {changed_s}.{changed_ns:09} ")
}

/// The hash in the cache, if it is that of a file with this stamp. It becomes part of a command on hosts.
fn cached(cache: &Path, stamp: &str) -> Option<String> {
    let text = fs::read_to_string(cache).ok()?;
    let hash = text.strip_prefix(stamp)?;
    let is_hex = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (hash.len() == 64 && hash.bytes().all(is_hex)).then(|| hash.to_owned())
}

/// The architecture of an ELF program in the format of `uname -m`, from its first 20 bytes. The error describes what the file is instead.
fn machine(head: &[u8]) -> Result<&'static str, String> {
    let [0x7f, b'E', b'L', b'F', class, order, ..] = head else {
        return Err("a file without an ELF header".into());
    };
    if (*class, *order) != (2, 1) || head.len() < 20 {
        return Err("an ELF file of another word size or byte order".into());
    }
    // Values of `e_machine` in the ELF specification.
    match u16::from_le_bytes([head[18], head[19]]) {
        62 => Ok("x86_64"),
        183 => Ok("aarch64"),
        243 => Ok("riscv64"),
        other => Err(format!("an ELF file for machine number {other}")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_cached_hash_only_counts_for_the_same_file_in_a_private_folder() {
        let dir = tempfile::tempdir().unwrap();
        let (path, control) = (dir.path().join("a"), Control::new(dir.path().join("ssh")));
        let cache = control.dir.join("x86_64.sha256");
        let install = |last: u8| {
            let mut program = vec![0x7f, b'E', b'L', b'F', 2, 1];
            program.resize(18, 0);
            program.extend([62, 0, last]);
            file::replace(&path, &program, 0o755).unwrap();
            NodeBinary::open(&path).unwrap()
        };
        let open = || NodeBinary::open_cached(&path, &control).unwrap();
        let plant = |hash: &str| {
            fs::write(&cache, stamp(&path.metadata().unwrap()) + hash).unwrap();
        };
        let first = install(1);
        assert_eq!([open(), open()], [first.clone(), first.clone()]);
        assert!(fs::read_to_string(&cache).unwrap().ends_with(first.hash()));

        let planted = "ab".repeat(32);
        plant(&planted);
        assert_eq!(open().hash(), planted, "the file is not read again");
        let second = install(2);
        assert_ne!(second, first);
        assert_eq!(open(), second, "it has the same size");

        for damaged in ["", &planted[1..], &";".repeat(64)] {
            plant(damaged);
            assert_eq!(open(), second, "{damaged}");
        }
        plant(&planted);
        fs::set_permissions(&control.dir, fs::Permissions::from_mode(0o777)).unwrap();
        assert_eq!(open(), second, "another user may have written it");
    }

    #[test]
    fn binaries_say_what_they_are_for() {
        let own = NodeBinary::open(Path::new("/proc/self/exe")).unwrap();
        let uname = nix::sys::utsname::uname().unwrap();
        assert_eq!(
            own.machine(),
            format!("Linux {}", uname.machine().to_string_lossy())
        );
        assert_eq!(own.hash().len(), 64);
        assert!(own.bytes() > 1000);

        let mut arm = vec![0x7f, b'E', b'L', b'F', 2, 1];
        arm.resize(20, 0);
        arm[18] = 183;
        assert_eq!(machine(&arm), Ok("aarch64"));
        arm[4] = 1;
        assert!(machine(&arm).is_err(), "32 bits");
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("script");
        std::fs::write(&script, "#!/bin/sh\n").unwrap();
        let error = NodeBinary::open(&script).unwrap_err().to_string();
        assert!(error.contains("expected a 64-bit ELF program"), "{error}");
    }
}
