//! Builds OCI image archives for tests from the Debian base of the hosts, Debian's packages and single files. Start at [`Layout`].

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};
use quorate_base::debian::Download;
use quorate_base::sha256::Sha256;
use quorate_local::Local;
use serde_json::{Value, json};

use super::stage::Stage;
use crate::servers::official_repository::base_of_hosts;

/// The command that imports an archive on a host. `--local` is faster, but Debian 12's `ctr` does not have it.
pub const IMPORT: &str =
    "ctr -n k8s.io images import $(ctr images import --help | grep -o -m1 -e --local)";

/// Directories of Debian that remain empty, because no container needs their content.
const EMPTIED: &[&str] = &[
    "boot",
    "dev",
    "proc",
    "run",
    "sys",
    "usr/include",
    "usr/lib/gcc",
    "usr/share/doc",
    "usr/share/locale",
    "usr/share/man",
];

/// Symbolic links into `usr` on Debian. Some packages still contain paths below them.
const MERGED: &[&str] = &["bin", "lib", "lib64", "sbin"];

const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// An unfinished layer.
pub type Tar = tar::Builder<File>;

/// The root directory of the hosts' base image. It exists once a host was created.
pub fn base() -> Result<PathBuf> {
    let base = Local::from_env(None)?.ready_base();
    Ok(base.context("the hosts' base image is not there")?.rootfs())
}

/// The Debian suite of a base image.
pub fn suite(base: &Path) -> Result<String> {
    let release = fs::read_to_string(base.join("usr/lib/os-release"))?;
    let mut lines = release.lines();
    let suite = lines.find_map(|line| line.strip_prefix("VERSION_CODENAME="));
    Ok(suite.context("the hosts' system has a code name")?.into())
}

/// Debian's and OCI's name of the processor that Rust calls `arch`.
fn architecture(arch: &str) -> &str {
    match arch {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Downloads packages of the base's Debian suite, and their dependencies that the base lacks. Returns all that the chain has downloaded.
pub fn packages(stage: &Stage, base: &Path, names: &[&str]) -> Result<Vec<PathBuf>> {
    download(stage, base, names, "packages")
}

/// Downloads one package of the base's Debian suite.
pub fn one_package(stage: &Stage, base: &Path, name: &str) -> Result<PathBuf> {
    let prefix = format!("{name}_");
    let is_named = |file: &PathBuf| {
        file.file_name()
            .is_some_and(|file| file.to_string_lossy().starts_with(&prefix))
    };
    let all = download(stage, base, &[name], "single-packages")?;
    all.into_iter()
        .find(is_named)
        .with_context(|| format!("{name} is a virtual package"))
}

/// Like [`packages`], into this folder of the chain's directory.
pub fn download(stage: &Stage, base: &Path, names: &[&str], folder: &str) -> Result<Vec<PathBuf>> {
    let download = Download {
        suite: &suite(base)?,
        arch: architecture(std::env::consts::ARCH),
        names,
        system: Some(base),
    };
    let at = |name: &str| stage.directory.join(name);
    let packages = download.run(&at("packages.apt"), &at(folder));
    packages.with_context(|| format!("failed to download {}", names.join(", ")))
}

/// Adds everything below a directory of this machine. `name` is the path in the image, with a `/` at its end unless it is the root.
pub fn directory(tar: &mut Tar, from: &Path, name: &str) -> Result<()> {
    let mut entries = fs::read_dir(from)?.collect::<std::io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (path, kind) = (entry.path(), entry.file_type()?);
        let name = format!("{name}{}", entry.file_name().to_string_lossy());
        tar.append_path_with_name(&path, &name)
            .with_context(|| format!("failed to pack {}", path.display()))?;
        if kind.is_dir() && !EMPTIED.contains(&name.as_str()) {
            directory(tar, &path, &format!("{name}/"))?;
        }
    }
    Ok(())
}

/// Adds the files of a Debian package.
pub fn package(tar: &mut Tar, from: &Path) -> Result<()> {
    let mut reader = Command::new("dpkg-deb")
        .arg("--fsys-tarfile")
        .arg(from)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("failed to start dpkg-deb")?;
    let files = reader.stdout.take().context("dpkg-deb has an output")?;
    let mut files = tar::Archive::new(files);
    for entry in files.entries()? {
        let mut entry = entry?;
        let path = merged(&entry.path()?);
        let left_out = |directory: &&str| path.starts_with(&format!("{directory}/"));
        if path.is_empty() || MERGED.contains(&path.as_str()) || EMPTIED.iter().any(left_out) {
            continue;
        }
        let mut header = entry.header().clone();
        let target = entry.link_name()?.map(|target| target.into_owned());
        match target {
            Some(target) if header.entry_type().is_hard_link() => {
                tar.append_link(&mut header, &path, merged(&target))?;
            }
            Some(target) => tar.append_link(&mut header, &path, target)?,
            None => tar.append_data(&mut header, &path, &mut entry)?,
        }
    }
    // Read the remaining padding. Otherwise dpkg-deb fails to write it.
    std::io::copy(&mut files.into_inner(), &mut std::io::sink())?;
    if !reader.wait()?.success() {
        bail!("dpkg-deb failed to unpack {}", from.display());
    }
    Ok(())
}

/// Maps a path of a package to the merged `usr` layout, without `./` and the trailing `/`.
fn merged(path: &Path) -> String {
    let path = path.to_string_lossy();
    let path = path.trim_start_matches("./").trim_end_matches('/');
    let first = path.split('/').next().unwrap_or_default();
    if path != first && MERGED.contains(&first) {
        format!("usr/{path}")
    } else {
        path.to_owned()
    }
}

/// The header of an entry that belongs to root.
pub fn header(kind: tar::EntryType, mode: u32, size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_mtime(0);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// Adds a file of this machine.
pub fn file(tar: &mut Tar, from: &Path, to: &str, mode: u32) -> Result<()> {
    let content = File::open(from).with_context(|| format!("failed to open {}", from.display()))?;
    let mut header = header(tar::EntryType::Regular, mode, content.metadata()?.len());
    Ok(tar.append_data(&mut header, to, content)?)
}

/// Adds a file with this content.
pub fn text(tar: &mut Tar, to: &str, text: &str) -> Result<()> {
    let mut header = header(tar::EntryType::Regular, 0o644, text.len() as u64);
    Ok(tar.append_data(&mut header, to, text.as_bytes())?)
}

/// Adds a symbolic link.
pub fn link(tar: &mut Tar, at: &str, target: &str) -> Result<()> {
    let mut header = header(tar::EntryType::Symlink, 0o777, 0);
    Ok(tar.append_link(&mut header, at, target)?)
}

/// An unfinished OCI image layout with images that share layers.
pub struct Layout {
    directory: PathBuf,
    manifests: Vec<Value>,
}

impl Layout {
    /// Begins a layout in this directory.
    pub fn new(directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(directory.join("blobs/sha256"))?;
        Ok(Self {
            directory,
            manifests: Vec::new(),
        })
    }

    /// Renames a file to its digest and returns its descriptor.
    fn blob(&self, from: &Path, kind: &str) -> Result<Value> {
        let mut digest = Sha256::new();
        let size = std::io::copy(&mut File::open(from)?, &mut digest)?;
        let digest = format!("{:x}", digest.finalize());
        fs::rename(from, self.directory.join("blobs/sha256").join(&digest))?;
        Ok(json!({
            "mediaType": format!("application/vnd.oci.image.{kind}"),
            "digest": format!("sha256:{digest}"),
            "size": size,
        }))
    }

    /// Adds a layer, and returns its descriptor.
    pub fn layer(&self, fill: impl FnOnce(&mut Tar) -> Result<()>) -> Result<Value> {
        let path = self.directory.join("layer");
        let mut tar = tar::Builder::new(File::create(&path)?);
        tar.follow_symlinks(false);
        fill(&mut tar)?;
        tar.into_inner()?;
        self.blob(&path, "layer.v1.tar")
    }

    fn document(&self, kind: &str, content: &Value) -> Result<Value> {
        let path = self.directory.join("document");
        fs::write(&path, serde_json::to_vec(content)?)?;
        self.blob(&path, kind)
    }

    /// Adds an image with these layers.
    pub fn image(&mut self, name: &str, layers: &[Value], mut config: Value) -> Result<()> {
        let own = config["Env"].as_array().into_iter().flatten().cloned();
        config["Env"] = own.chain([json!(PATH)]).collect();
        config["WorkingDir"] = json!("/");
        let content: Vec<&Value> = layers.iter().map(|layer| &layer["digest"]).collect();
        let config = self.document(
            "config.v1+json",
            &json!({
                "architecture": architecture(std::env::consts::ARCH),
                "os": "linux",
                "config": config,
                "rootfs": { "type": "layers", "diff_ids": content },
            }),
        )?;
        let mut manifest = self.document(
            "manifest.v1+json",
            &json!({
                "schemaVersion": 2,
                "mediaType": "application/vnd.oci.image.manifest.v1+json",
                "config": config,
                "layers": layers,
            }),
        )?;
        manifest["annotations"] = json!({ "io.containerd.image.name": name });
        self.manifests.push(manifest);
        Ok(())
    }

    /// Packs the layout and removes its files.
    pub fn finish(self) -> Result<PathBuf> {
        let out = self.directory.with_extension("tar");
        let index = json!({ "schemaVersion": 2, "manifests": self.manifests });
        let mut tar = tar::Builder::new(File::create(&out)?);
        text(&mut tar, "oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#)?;
        text(&mut tar, "index.json", &index.to_string())?;
        tar.append_dir_all("blobs", self.directory.join("blobs"))?;
        tar.into_inner()?;
        fs::remove_dir_all(&self.directory)?;
        Ok(out)
    }
}

/// Unpacks a package into the chain's directory. It is that of the hosts' suite, because other releases split their packages differently.
pub fn unpack_package(stage: &Stage, name: &str) -> Result<()> {
    let package = one_package(stage, &base_of_hosts()?, name)?;
    Ok(quorate_base::debian::unpack(&[package], &stage.directory)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_follow_the_hosts_system_and_the_processor() {
        let base = tempfile::tempdir().unwrap();
        fs::create_dir_all(base.path().join("usr/lib")).unwrap();
        let release = "ID=debian\nVERSION_CODENAME=forky\n";
        fs::write(base.path().join("usr/lib/os-release"), release).unwrap();
        assert_eq!(suite(base.path()).unwrap(), "forky");
        assert_eq!(["x86_64", "aarch64"].map(architecture), ["amd64", "arm64"]);
    }

    #[test]
    fn paths_of_packages_follow_the_merged_root() {
        for (of_package, expected) in [
            ("./", ""),
            ("./bin/", "bin"),
            ("./bin/nc.openbsd", "usr/bin/nc.openbsd"),
            ("./usr/bin/dig", "usr/bin/dig"),
            ("./etc/nginx/", "etc/nginx"),
        ] {
            assert_eq!(merged(Path::new(of_package)), expected, "{of_package}");
        }
    }
}
