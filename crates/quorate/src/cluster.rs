//! A cluster from the view of the operator's machine: the validated cluster file, the Kubernetes components, and the intent that results from them.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use quorate_backup::keys;
use quorate_bundle::{Arch, Bundle, BundleError};
use quorate_infra::terraform_cli;
use quorate_plan::{
    Acceptance, Goal, Intent, Observation, Spec,
    derived::unknown_version,
    intent::BundleRef,
    primitives::diagnostic::{self, Code, Diagnostic},
    spec::{self, Cni, Inventory, monitoring::MonitoringSpec},
};
use quorate_providers::{Backups, Control, NodeBinaries, RestoreSource};
use serde::{Deserialize, Serialize};

use crate::{
    alert_urls,
    backup_key::{Key, NewKey},
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    host_programs,
    known::Known,
    official,
    state::{ClusterState, Directories},
    text_file,
};

/// Maximum size of a package repository's key, in bytes. A key with many signatures has a few KiB.
const KEY_BYTES_MAX: usize = 64 << 10;

/// Maximum size of the pod network's manifest. As JSON, it has to fit into one request to a host.
const MANIFEST_BYTES_MAX: u64 = 5 << 20;

/// A valid cluster file.
#[derive(Clone, Debug)]
pub struct ClusterFile {
    /// Absolute path of the file.
    pub path: PathBuf,
    /// The content of the file.
    pub spec: Spec,
    /// The file has no `backups`, so a new cluster gets the default schedule.
    pub default_backups: bool,
    /// Warnings about the file, which is valid nevertheless.
    pub warnings: Vec<Diagnostic>,
    /// The operator's folders.
    pub directories: Directories,
    /// Where to store off-host backups, according to the command line.
    pub backup: BackupPlace,
    /// The backup that this command restores. A recovery only has it after it has connected to the hosts.
    pub restore: Arc<OnceLock<RestoreSource>>,
    /// A key that this command has planned with, because the operator has none. It is saved when a backup is about to use it.
    pub new_key: Arc<OnceLock<NewKey>>,
}

/// Where to store off-host backups, and for whom to encrypt them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupPlace {
    /// The folder. `None`: the folder with this operator's data about the cluster.
    pub folder: Option<PathBuf>,
    /// age recipients. Empty: this operator's own identity, which is created when it is first needed.
    pub recipients: Vec<String>,
}

impl ClusterFile {
    /// Reads a cluster file. Prints its errors, and returns the warnings for the commands that need them.
    ///
    /// # Errors
    /// If it cannot be read or is invalid.
    pub fn read(
        file: &Path,
        directories: Directories,
        console: &mut Console,
    ) -> Result<Self, Failure> {
        Self::read_with(file, directories, console, |directory| {
            Ok(terraform_cli::inventory(directory)?)
        })
    }

    /// Like [`Self::read`], without the files that it names, such as manifests and keys. The result only serves to find the hosts.
    ///
    /// # Errors
    /// If it cannot be read or is invalid.
    pub fn read_alone(
        file: &Path,
        directories: Directories,
        console: &mut Console,
    ) -> Result<Self, Failure> {
        Self::parse(file, directories, console, |directory| {
            Ok(terraform_cli::inventory(directory)?)
        })
    }

    /// Like [`Self::read`], with another source for the machines that Terraform created in a folder.
    ///
    /// # Errors
    /// Like [`Self::read`], and if that source fails.
    pub fn read_with(
        file: &Path,
        directories: Directories,
        console: &mut Console,
        inventory: impl FnOnce(&Path) -> Result<Inventory, Failure>,
    ) -> Result<Self, Failure> {
        let mut cluster = Self::parse(file, directories, console, inventory)?;
        cluster.load()?;
        Ok(cluster)
    }

    fn parse(
        file: &Path,
        directories: Directories,
        console: &mut Console,
        inventory: impl FnOnce(&Path) -> Result<Inventory, Failure>,
    ) -> Result<Self, Failure> {
        let text = text_file::read("the cluster file", file).map_err(|failure| {
            if file.exists() {
                failure
            } else {
                failure.hint(format!(
                    "`quorate init {}` writes one to start from",
                    crate::show::path_word(file)
                ))
            }
        })?;
        let path = std::path::absolute(file).map_err(|error| {
            Failure::doing(
                Exit::Unexpected,
                "could not read the working directory",
                &error,
            )
        })?;
        let mut asked = None;
        let read = spec::parse_with(
            &text,
            &file.display().to_string(),
            |directory| match inventory(&beside(&path, directory)) {
                Ok(inventory) => Some(inventory),
                Err(failure) => {
                    asked = Some(failure);
                    None
                }
            },
        );
        let (spec, warnings) = match (read, asked) {
            (Ok(read), _) => read,
            (Err(found), Some(failure)) if found.is_empty() => return Err(failure),
            (Err(found), _) => return Err(mistakes(&found, &text, console)),
        };
        Ok(Self {
            path,
            spec,
            default_backups: !spec::mentions_backups(&text),
            warnings,
            directories,
            backup: BackupPlace::default(),
            restore: Default::default(),
            new_key: Default::default(),
        })
    }

    /// Reads the files that the cluster file names, and checks its keys.
    fn load(&mut self) -> Result<(), Failure> {
        let Self { path, spec, .. } = self;
        if let Cni::Manifest { file, text } = &mut spec.network.cni {
            let manifest = beside(path, file);
            *text = text_file::read_up_to(
                MANIFEST_BYTES_MAX,
                "the manifest of the pod network",
                &manifest,
            )?;
            if text.trim().is_empty() {
                return Err(Failure::usage(format!(
                    "the manifest of the pod network, `{}`, is empty",
                    manifest.display()
                )));
            }
        }
        if let Some(packages) = &mut spec.packages {
            let vendor = packages.official.as_mut();
            let vendor = vendor.map(|it| (&it.containerd_key_file, &mut it.containerd_key));
            let keys = vendor
                .into_iter()
                .chain([(&packages.key_file, &mut packages.key)]);
            for (file, key) in keys.filter(|(file, _)| !file.is_empty()) {
                *key = public_key(&beside(path, file))?;
            }
        }
        if let MonitoringSpec::On(settings) = &mut spec.monitoring {
            settings.urls = alert_urls::read(path, settings)?.map(|urls| urls.digest());
        }
        spec.settings.load(
            |file| text_file::read("a file of the API server", &beside(path, file)),
            Failure::usage,
        )?;
        for recipient in spec.backups.iter().flat_map(|file| &file.recipients) {
            keys::recipient(recipient).map_err(|error| {
                Failure::doing(
                    Exit::Usage,
                    "`backups.recipients` has a typing error",
                    &error,
                )
            })?;
        }
        Ok(())
    }

    /// Prints only the warning about a version that this program does not know.
    pub fn say_version_warning(&self, console: &mut Console) {
        if let Some(warning) = self
            .warnings
            .iter()
            .find(|one| one.code == Code::UnknownVersion)
        {
            say_warning(warning, console);
        }
    }

    /// Prints the warnings about the file.
    pub fn say_warnings(&self, console: &mut Console) {
        for warning in &self.warnings {
            say_warning(warning, console);
        }
        if let Some(name) = self
            .spec
            .monitoring
            .settings()
            .and_then(|own| alert_urls::missing(&self.path, own))
        {
            let name = quorate_base::escape::line(name);
            console.warn(format!(
                "`{name}` does not exist, so the monitor's URLs cannot be changed"
            ));
        }
    }

    /// Prints the likely cause if a host could not be observed: no host key was ever pinned, or else its public address has changed.
    pub fn hint_at_trust(&self, seen: &Observation, console: &mut Console) {
        let unreached = seen.hosts.iter().filter(|(_, host)| host.get().is_err());
        let unreached: Vec<_> = unreached.map(|(node, _)| node).collect();
        if unreached.is_empty() {
            return;
        }
        self.hint_at_keys(console);
        if self.state().known_hosts().exists()
            && let Some(hint) = crate::reach::refresh_hint(self, unreached)
        {
            let label = console.paint_err().paint(Style::Bold, "hint:");
            console.say(format!("{label} {hint}"));
        }
    }

    /// Prints that hint, unless a host key was ever pinned.
    pub fn hint_at_keys(&self, console: &mut Console) {
        if !self.spec.local() && !self.state().known_hosts().exists() {
            let label = console.paint_err().paint(Style::Bold, "hint:");
            console.say(format!(
                "{label} `quorate trust -f {}` shows the hosts' keys and pins them",
                crate::show::path_word(&self.path)
            ));
        }
    }

    /// The folder with this operator's data about the cluster.
    pub fn state(&self) -> ClusterState {
        self.directories.cluster(&self.spec.name)
    }

    /// The folder for backups of the cluster's hosts.
    pub fn backup_folder(&self) -> PathBuf {
        let named = self.backup.folder.clone();
        named.unwrap_or_else(|| self.state().backups())
    }

    /// The folder for backups and their recipients. `None`: the goal does not need an off-host backup.
    pub fn backups(&self, goal: &Goal) -> Option<Backups> {
        let (named, directories) = (
            self.conversion_recipients().to_vec(),
            self.directories.clone(),
        );
        matches!(goal, Goal::Convert { .. }).then(|| Backups {
            folder: self.backup_folder(),
            recipients: Arc::new(move || {
                if named.is_empty() {
                    crate::backup_key::without_a_terminal(&directories).map_err(|failure| {
                        [vec![failure.message], failure.causes].concat().join(": ")
                    })
                } else {
                    Ok(named.clone())
                }
            }),
        })
    }

    /// Path of the cluster's Kubernetes components.
    pub fn bundle_path(&self) -> PathBuf {
        bundle_path(&self.path, &self.spec, &self.directories)
    }

    /// The folder of the cluster's bundle, if it uses one and the folder exists.
    pub fn bundle_folder(&self) -> Option<PathBuf> {
        Some(self.bundle_path()).filter(|path| self.spec.official().is_none() && path.is_dir())
    }

    /// The binaries that the hosts run. A bundle is for one processor, so hosts with another one get none.
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn binaries(&self) -> Result<NodeBinaries, Failure> {
        let all = self.host_programs()?;
        let bundle = self
            .bundle_folder()
            .filter(|_| all.all().len() > 1 && !self.spec.installs_nothing);
        let bundle = bundle.and_then(|path| Bundle::open(&path).ok());
        Ok(bundle
            .and_then(|bundle| for_bundle(&all, &bundle))
            .unwrap_or(all))
    }

    fn host_programs(&self) -> Result<NodeBinaries, Failure> {
        host_programs::all(Some(&Control::new(self.directories.sockets())))
    }

    /// [`Intent::binary`] and [`Intent::binaries`].
    fn hashes(&self) -> Result<(String, BTreeMap<String, String>), Failure> {
        let binaries = self.binaries()?;
        let all = binaries.all();
        let several = all.iter().filter(|_| all.len() > 1);
        Ok((
            all[0].hash().to_owned(),
            several
                .map(|one| (one.processor().to_owned(), one.hash().to_owned()))
                .collect(),
        ))
    }

    /// The intent of an operation. It includes control-plane nodes that are no longer in the file, if this operator knows how to connect to them.
    ///
    /// # Errors
    /// If there are no components, or if the running binary or the list of known control-plane nodes cannot be read.
    pub fn intent(&self, goal: Goal, accepted: &[Acceptance]) -> Result<Intent, Failure> {
        // The planner refuses what would need components of an unknown version.
        let needs_none =
            self.spec.installs_nothing || unknown_version::in_file(&self.spec).is_some();
        let bundle = match needs_none || self.spec.official().is_some() {
            true => self.no_bundle()?,
            false => bundle_ref(&open_bundle(
                &self.bundle_path(),
                &self.spec.kubernetes,
                &self.host_programs()?,
            )?),
        };
        let (binary, binaries) = self.hashes()?;
        Ok(Intent {
            spec: self.spec.clone(),
            bundle,
            binary,
            binaries,
            removed_from_spec: Known::read(&self.state())?.removed_from_spec(&self.spec, &goal),
            removed_workers: [].into(),
            own_recipients: self.own_recipients()?,
            goal,
            accepted: BTreeSet::from_iter(accepted.iter().cloned()),
            whole: None,
        })
    }

    /// The recipients of backups that the file names.
    pub fn file_recipients(&self) -> &[String] {
        self.spec
            .backups
            .as_ref()
            .map_or(&[], |file| &file.recipients)
    }

    /// The recipients of a conversion's backup. Empty: the operator's own key.
    pub fn conversion_recipients(&self) -> &[String] {
        match self.backup.recipients.as_slice() {
            [] => self.file_recipients(),
            named => named,
        }
    }

    /// Whether the file has a backup schedule that leaves the key to Quorate.
    pub fn schedules_without_recipients(&self) -> bool {
        self.spec.backups.is_some() && self.file_recipients().is_empty()
    }

    /// The recipients of this operator's key, if it exists and the schedule of the file may need it.
    ///
    /// # Errors
    /// If the key cannot be read.
    pub fn own_recipients(&self) -> Result<Vec<String>, Failure> {
        if !self.schedules_without_recipients() {
            return Ok(Vec::new());
        }
        Ok(Key::own(&self.directories)?
            .recipients()
            .unwrap_or_default())
    }

    fn no_bundle(&self) -> Result<BundleRef, Failure> {
        let kubernetes = self.spec.kubernetes.clone();
        let is_known = unknown_version::in_file(&self.spec).is_none();
        let images = match self.spec.official().filter(|_| is_known) {
            Some(source) => official::images(&kubernetes, &source.image_repository)?,
            None => BTreeMap::new(),
        };
        Ok(BundleRef {
            id: String::new(),
            kubernetes,
            images,
        })
    }

    /// Like [`Self::intent`], for commands that only observe. It works without components.
    ///
    /// # Errors
    /// If the running binary or the list of known control-plane nodes cannot be read.
    pub fn intent_for_looking(&self) -> Result<Intent, Failure> {
        let bundle = match self.bundle_folder().map(|path| Bundle::open(&path)) {
            Some(Ok(bundle)) => bundle_ref(&bundle),
            Some(Err(_)) | None => self.no_bundle()?,
        };
        let (binary, binaries) = self.hashes()?;
        Ok(Intent {
            spec: self.spec.clone(),
            bundle,
            binary,
            binaries,
            goal: Goal::Converge,
            accepted: BTreeSet::new(),
            removed_from_spec: Known::read(&self.state())?
                .removed_from_spec(&self.spec, &Goal::Converge),
            removed_workers: [].into(),
            own_recipients: Vec::new(),
            whole: None,
        })
    }
}

/// A cluster file with machines from Terraform, before Terraform's output is read.
#[derive(Clone, Debug)]
pub struct Configured {
    /// Absolute path of the file.
    pub path: PathBuf,
    /// The text of the file.
    pub text: String,
    /// Absolute path of the folder with the Terraform configuration.
    pub directory: PathBuf,
}

impl Configured {
    /// Reads and validates the file, except for the machines.
    ///
    /// # Errors
    /// If it cannot be read, is invalid, or does not use Terraform.
    pub fn read(file: &Path, console: &mut Console) -> Result<Self, Failure> {
        let text = text_file::read("the cluster file", file)?;
        let path = std::path::absolute(file).map_err(|error| {
            Failure::doing(
                Exit::Unexpected,
                "could not read the working directory",
                &error,
            )
        })?;
        let mut configuration = None;
        let read = spec::parse_with(&text, &file.display().to_string(), |directory| {
            configuration = Some(beside(&path, directory));
            None
        });
        match (read, configuration) {
            (Err(found), _) if !found.is_empty() => Err(mistakes(&found, &text, console)),
            (_, Some(directory)) => {
                terraform_cli::check_directory(&directory)?;
                Ok(Self {
                    path,
                    text,
                    directory,
                })
            }
            (_, None) => Err(Failure::usage(format!(
                "Terraform does not manage the machines of `{}`",
                file.display()
            ))
            .hint("this command needs `provider: { kind: terraform }`")),
        }
    }
}

/// Path of a cluster's components: the one in the cluster file, or the default.
pub fn bundle_path(file: &Path, spec: &Spec, directories: &Directories) -> PathBuf {
    match &spec.bundle {
        Some(path) => beside(file, path),
        None => directories.bundle(&spec.kubernetes),
    }
}

/// Opens a bundle, and checks that one of the programs runs on its hosts.
fn open_bundle(path: &Path, kubernetes: &str, programs: &NodeBinaries) -> Result<Bundle, Failure> {
    let bundle = Bundle::open(path).map_err(|error| {
        let mut failure = Failure::doing(
            Exit::Usage,
            format!("there are no components of Kubernetes {kubernetes}"),
            &error,
        );
        if matches!(error, BundleError::Absent(_)) {
            let options = format!("--kubernetes {kubernetes} --out {}", crate::show::path_word(path));
            failure.hints = vec![format!("compile them with `quorate bundle build {options}`, or get them from your mirror with `quorate bundle fetch {options} --mirror URL`")];
        }
        failure
    })?;
    let arch = bundle.manifest().arch;
    match for_bundle(programs, &bundle) {
        Some(_) => Ok(bundle),
        None => Err(Failure::usage(format!(
            "the bundle `{}` is for {arch}, and this Quorate has no program for such hosts",
            path.display()
        ))
        .hint("install one of Quorate's packages, which have programs for amd64 and arm64")),
    }
}

fn for_bundle(programs: &NodeBinaries, bundle: &Bundle) -> Option<NodeBinaries> {
    let processor = match bundle.manifest().arch {
        Arch::Amd64 => "x86_64",
        Arch::Arm64 => "aarch64",
    };
    let mut all = programs.all().iter();
    Some(all.find(|one| one.processor() == processor)?.clone().into())
}

fn bundle_ref(bundle: &Bundle) -> BundleRef {
    BundleRef {
        id: bundle.id().to_string(),
        kubernetes: bundle.manifest().kubernetes.to_string(),
        images: bundle
            .images()
            .map(|image| (image.role.name().to_owned(), image.reference))
            .collect(),
    }
}

/// Resolves a path in a file, which is relative to that file's folder. `~/` is the home folder.
pub fn beside(file: &Path, path: &str) -> PathBuf {
    if let Some(rest) = path.strip_prefix("~/")
        && let Ok(home) = etcetera::home_dir()
    {
        return home.join(rest);
    }
    file.parent().unwrap_or(Path::new("")).join(path)
}

/// Reads the public key of a package repository. Every request and journal contains the key, so a private key is refused.
fn public_key(path: &Path) -> Result<String, Failure> {
    let wrong = |why: &str| {
        Failure::usage(format!(
            "the key of the package repository, `{}`, {why}",
            path.display()
        ))
        .hint("save the repository's public key unchanged: the file must begin with `-----BEGIN PGP PUBLIC KEY BLOCK-----`")
    };
    let text = text_file::read("the key of the package repository", path)?;
    if text.contains("PRIVATE KEY") {
        return Err(wrong("is a private key"));
    }
    if !text.contains("-----BEGIN PGP PUBLIC KEY BLOCK-----") {
        return Err(wrong("is not a public key in ASCII armour"));
    }
    if text.len() > KEY_BYTES_MAX {
        return Err(wrong("is longer than any key"));
    }
    Ok(text)
}

/// Prints the errors of a cluster file.
fn mistakes(found: &[Diagnostic], text: &str, console: &mut Console) -> Failure {
    let colour = console.paint_err().colour;
    console.ask(diagnostic::render(found, text, colour));
    let codes: BTreeSet<_> = found.iter().map(|one| one.code).collect();
    let first = codes.first().map_or("", |code| code.name());
    Failure::usage(match found.len() {
        1 => "the cluster file has a mistake".to_owned(),
        n => format!("the cluster file has {n} mistakes"),
    })
    .hint(format!(
        "`quorate explain {first}` shows more about {first}"
    ))
}

/// Prints a warning about a valid cluster file in one line.
fn say_warning(warning: &Diagnostic, console: &mut Console) {
    let paint = console.paint_err();
    let label = paint.paint(Style::Warn, format!("warning[{}]:", warning.code));
    let place = format!("({}:{}:{})", warning.file, warning.line, warning.column);
    console.say(format!(
        "{label} {} {}",
        warning.message,
        paint.paint(Style::Dim, place)
    ));
}
