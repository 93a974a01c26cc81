//! Damages the images of a real containerd, and restores them. The tests need root, and `containerd` with `ctr` in the folder that
//! `QUORATE_CONTAINERD` names.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpListener,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::sha256::Sha256;
use serde_json::{Value, json};

use super::{Condition, Record, Records, containerd_api, of_bundle};
use crate::{
    ensure::Work,
    facts::{CONTAINERD, PINNED},
    lab::eventually,
    runtime::containerd::REGISTRIES,
    system::command::Tools,
    testing::{self, Machine},
};

const ETCD: &str = "registry.test/etcd:1";
const SCHEDULER: &str = "registry.test/scheduler:1";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Content by the last part of its address in a registry: a digest, or `NAME:TAG`.
type Served = BTreeMap<String, Vec<u8>>;

fn hash(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

fn archive(files: impl IntoIterator<Item = (String, Vec<u8>)>) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, path, &bytes[..]).unwrap();
    }
    tar.into_inner().unwrap()
}

/// Builds an image with a shared lower layer and a program of its own. Returns its archive, and adds its blobs to `served`.
fn build(image: &str, served: &mut Served) -> Vec<u8> {
    let mut blobs = Served::new();
    let mut add = |media_type: &str, bytes: Vec<u8>| {
        let digest = format!("sha256:{}", hash(&bytes));
        let described = json!({ "mediaType": media_type, "digest": digest, "size": bytes.len() });
        blobs.insert(digest, bytes);
        described
    };
    let layers = [("lib/shared", "library"), ("bin/program", image)].map(|(path, text)| {
        let layer = archive([(path.to_owned(), text.into())]);
        add("application/vnd.oci.image.layer.v1.tar", layer)
    });
    let processor = std::env::consts::ARCH;
    let processor = processor.replace("x86_64", "amd64").replace("aarch", "arm");
    let platform = json!({ "os": "linux", "architecture": processor });
    let mut config = platform.clone();
    let diff_ids = layers.each_ref().map(|layer| &layer["digest"]);
    config["rootfs"] = json!({ "type": "layers", "diff_ids": diff_ids });
    let text = |value: Value| value.to_string().into_bytes();
    let config = add("application/vnd.oci.image.config.v1+json", text(config));
    let manifest =
        json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers });
    let mut manifest = add(MANIFEST, text(manifest));
    manifest["platform"] = platform;
    manifest["annotations"] = json!({ "io.containerd.image.name": image });
    let index = text(json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": [manifest] }));
    served.extend(blobs.clone());
    served.insert(format!("sha256:{}", hash(&index)), index.clone());
    served.insert(image.replace("registry.test/", ""), index.clone());
    let layout = [
        (
            "oci-layout".into(),
            text(json!({ "imageLayoutVersion": "1.0.0" })),
        ),
        ("index.json".into(), index),
    ];
    let path = |digest: String| format!("blobs/{}", digest.replace(':', "/"));
    let blobs = blobs.into_iter().map(|(digest, it)| (path(digest), it));
    archive(layout.into_iter().chain(blobs))
}

/// Starts a registry, and returns its port.
fn registry(served: Arc<Mutex<Served>>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let words: Vec<&str> = head
                .iter()
                .flat_map(|it| it.split([' ', '/', '?']))
                .collect();
            let [method, "", "v2", name, kind, object, ..] = words[..] else {
                continue;
            };
            let served = served.lock().unwrap();
            let found = served
                .get(object)
                .or(served.get(&format!("{name}:{object}")));
            let about = found.and_then(|it| serde_json::from_slice::<Value>(it).ok());
            let media_type = about.as_ref().and_then(|it| it["mediaType"].as_str());
            let (status, body) = match found.filter(|_| media_type.is_some() == (kind != "blobs")) {
                Some(body) => ("200 OK", &body[..]),
                None => ("404 Not Found", &[][..]),
            };
            let head = format!(
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Type: {}\r\nContent-Length: {}\r\nDocker-Content-Digest: sha256:{}\r\n\r\n",
                media_type.unwrap_or("application/octet-stream"),
                body.len(),
                hash(body)
            );
            let body = if method == "HEAD" { &[][..] } else { body };
            let _ = stream.write_all(&[head.as_bytes(), body].concat());
        }
    });
    port
}

/// The folder with `containerd` and `ctr`. xtask names that of a bundle.
fn programs() -> Option<PathBuf> {
    let named = std::env::var_os("QUORATE_CONTAINERD").map(PathBuf::from);
    if named.is_none() {
        eprintln!("SKIPPED: QUORATE_CONTAINERD names no folder with containerd");
    }
    named
}

/// A machine with a running containerd, a bundle and a registry.
struct Host {
    containerd: Child,
    machine: Machine,
    bundle: String,
    served: Arc<Mutex<Served>>,
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = (self.containerd.kill(), self.containerd.wait());
    }
}

impl Host {
    /// `None`: the test was skipped, or has run in a mount namespace of its own.
    async fn start(test: &str) -> Option<Self> {
        let programs = programs()?;
        if !testing::in_namespace(&format!("ensure::images::tests::{test}")) {
            return None;
        }
        let mount = ["-t", "tmpfs", "none", "/run"];
        assert!(
            Command::new("mount")
                .args(mount)
                .status()
                .unwrap()
                .success()
        );
        let machine = testing::machine();
        let at = |path| machine.paths.at(path).display().to_string();
        let mut served = Served::new();
        let archives = [("etcd.tar", ETCD), ("scheduler.tar", SCHEDULER)];
        let archives = archives.map(|(path, image)| (path, image, build(image, &mut served)));
        let files = archives.each_ref().map(|(path, image, bytes)| {
            json!({ "path": path, "size": bytes.len(), "sha256": hash(bytes), "role": "image", "image": image })
        });
        let manifest = json!({ "format": 1, "files": files }).to_string();
        let bundle = hash(manifest.as_bytes());
        let folder = format!("/var/lib/quorate/bundles/{bundle}");
        machine.write(&format!("{folder}/manifest.json"), manifest);
        for (path, _, bytes) in archives {
            machine.write(&format!("{folder}/{path}"), bytes);
        }
        let served = Arc::new(Mutex::new(served));
        let url = format!("http://127.0.0.1:{}", registry(served.clone()));
        // containerd 1.6 ignores a file without a host.
        machine.write(
            &format!("{REGISTRIES}/registry.test/hosts.toml"),
            format!("server = '{url}'\n[host.'{url}']\n"),
        );
        machine.write(BOOT_ID, "first\n");
        let (root, state, socket) = (at("/data"), at("/state"), at(CONTAINERD));
        let (registries, cni) = (at(REGISTRIES), at("/cni"));
        let cri = "plugins.'io.containerd.grpc.v1.cri'";
        let config = format!(
            "version = 2\nroot = '{root}'\nstate = '{state}'\ndisabled_plugins = ['io.containerd.internal.v1.opt']\n\
             [grpc]\naddress = '{socket}'\n[{cri}.registry]\nconfig_path = '{registries}'\n[{cri}.cni]\nconf_dir = '{cni}'\n"
        );
        machine.write("/config.toml", config);
        let ctr = programs.join("ctr");
        let ctr = format!(
            "#!/bin/sh\nexec '{}' --address '{socket}' \"$@\"\n",
            ctr.display()
        );
        machine.write("/bin/ctr", ctr);
        fs::set_permissions(at("/bin/ctr"), fs::Permissions::from_mode(0o755)).unwrap();
        let containerd = Command::new(programs.join("containerd"))
            .args(["--config", &at("/config.toml")])
            .env_clear()
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let host = Self {
            containerd,
            machine,
            bundle,
            served,
        };
        eventually(Duration::from_secs(60), "containerd responds", async || {
            containerd_api::images(Path::new(&socket), "").await.ok()
        })
        .await;
        Some(host)
    }

    /// Ensures both images, from the bundle with this ID or from the registry.
    async fn ensure(&self, bundle: &str) -> Result<(), String> {
        let mut tools = Tools::default();
        tools.first = Some(self.machine.paths.at("/bin"));
        let images = BTreeSet::from([ETCD, SCHEDULER].map(str::to_owned));
        let act = async |work: &Work<'_>| {
            let work = Work {
                tools: &tools,
                sealed: Vec::new(),
                receipt: None,
                ..*work
            };
            of_bundle(&work, bundle, &images).await
        };
        let done = testing::with_patience(&self.machine, "cp-1", Duration::from_secs(60), act);
        done.await.map_err(|error| error.to_string())
    }

    fn ctr(&self, arguments: &[&str]) -> String {
        let mut ctr = Command::new(self.machine.paths.at("/bin/ctr"));
        let output = ctr.args(["-n", "k8s.io"]).args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    async fn condition(&self, image: &str) -> Condition {
        let socket = self.machine.paths.at(CONTAINERD);
        let listed = containerd_api::images(&socket, "").await.unwrap();
        let listed = listed.iter().find(|it| it.name == image).unwrap();
        Records::read(&self.machine.paths)
            .unwrap()
            .condition(listed)
    }

    fn record(&self, image: &str) -> Record {
        let records = Records::read(&self.machine.paths).unwrap();
        records.get(image).unwrap().clone()
    }

    /// An unpacked file of an image.
    fn file(&self, image: &str, file: &str) -> PathBuf {
        let layers = self.record(image).layers;
        let mut paths = layers.keys().map(|folder| folder.join(file));
        paths.find(|path| path.exists()).unwrap()
    }

    async fn assert_sound(&self) {
        for image in [ETCD, SCHEDULER] {
            assert_eq!(self.condition(image).await, Condition::Sound, "{image}");
            let read = |file| fs::read_to_string(self.file(image, file)).unwrap();
            assert_eq!(
                [read("bin/program"), read("lib/shared")],
                [image, "library"]
            );
            let row = self.ctr(&["images", "list", &format!("name=={image}")]);
            assert!(row.contains(PINNED), "{row}");
        }
        let snapshots = self.ctr(&["snapshots", "list"]);
        assert!(!snapshots.contains("quorate"), "{snapshots}");
    }

    /// Empties every blob and every unpacked file of the scheduler's image.
    fn damage(&self) {
        let record = self.record(SCHEDULER);
        let blobs = record.metadata_blobs.into_keys();
        let files = ["bin/program", "lib/shared"].map(|file| self.file(SCHEDULER, file));
        for path in blobs.chain(record.layer_blobs.into_keys()).chain(files) {
            fs::write(path, "").unwrap();
        }
    }

    /// Leaves what a power loss leaves while the scheduler's image is written.
    fn cut_power(&self) {
        fs::remove_file(self.machine.paths.state("images.json")).unwrap();
        Records::begin(&self.machine.paths, SCHEDULER, "first").unwrap();
        self.machine.write(BOOT_ID, "second\n");
    }
}

#[tokio::test]
async fn bundle_restores_layers_that_a_container_uses() {
    let Some(host) = Host::start("bundle_restores_layers_that_a_container_uses").await else {
        return;
    };
    host.served.lock().unwrap().clear();
    host.ensure(&host.bundle).await.unwrap();
    host.assert_sound().await;
    host.ctr(&["containers", "create", ETCD, "etcd", "/bin/program"]);
    let inode = || host.file(ETCD, "bin/program").metadata().unwrap().ino();
    let before = inode();
    host.damage();
    let shared = Condition::Damaged("/lib/shared is empty".into());
    assert_eq!(host.condition(ETCD).await, shared);
    host.ensure(&host.bundle).await.unwrap();
    host.assert_sound().await;
    assert_eq!(host.ctr(&["containers", "list", "-q"]), "etcd\n");
    assert_eq!(inode(), before);
}

#[tokio::test]
async fn registry_restores_blobs_once_it_has_them() {
    let Some(host) = Host::start("registry_restores_blobs_once_it_has_them").await else {
        return;
    };
    fs::remove_file(
        host.machine
            .paths
            .bundle(&host.bundle)
            .join("manifest.json"),
    )
    .unwrap();
    host.ensure("").await.unwrap();
    host.assert_sound().await;
    let served = std::mem::take(&mut *host.served.lock().unwrap());

    // A sound blob is enough.
    fs::write(host.file(SCHEDULER, "bin/program"), "").unwrap();
    host.ensure("").await.unwrap();
    host.assert_sound().await;

    host.damage();
    let error = host.ensure("").await.unwrap_err();
    assert!(error.contains("nor the registry provides it"), "{error}");
    assert!(matches!(host.condition(ETCD).await, Condition::Damaged(_)));
    *host.served.lock().unwrap() = served;
    host.ensure("").await.unwrap();
    host.assert_sound().await;

    // As with `discard_unpacked_layers`.
    for blob in host.record(SCHEDULER).layer_blobs.keys() {
        let digest = format!("sha256:{}", blob.file_name().unwrap().display());
        host.ctr(&["content", "delete", &digest]);
    }
    fs::write(host.file(SCHEDULER, "bin/program"), "").unwrap();
    host.ensure("").await.unwrap();
    host.assert_sound().await;
}

#[tokio::test]
async fn what_a_power_loss_left_is_verified_by_content() {
    let Some(host) = Host::start("what_a_power_loss_left_is_verified_by_content").await else {
        return;
    };
    host.ensure(&host.bundle).await.unwrap();
    let zero = |file| {
        let path = host.file(SCHEDULER, file);
        fs::write(&path, vec![0; fs::read(&path).unwrap().len()]).unwrap();
    };

    // The image is listed and pinned, like containerd's sandbox image.
    zero("bin/program");
    host.cut_power();
    assert_eq!(host.condition(SCHEDULER).await, Condition::Incomplete);
    host.ensure(&host.bundle).await.unwrap();
    host.assert_sound().await;

    // The image is listed, and its top layer is not unpacked.
    let snapshots = host.ctr(&["snapshots", "list"]);
    let rows = snapshots.lines().skip(1);
    for row in rows.map(|row| row.split_whitespace().collect::<Vec<_>>()) {
        if let [layer, _parent, "Committed"] = row[..] {
            host.ctr(&["snapshots", "delete", layer]);
        }
    }
    host.cut_power();
    host.ensure(&host.bundle).await.unwrap();
    host.assert_sound().await;

    // The image is not listed yet, and its layers are unpacked.
    zero("bin/program");
    host.ctr(&["containers", "create", SCHEDULER, "lease", "/bin/program"]);
    host.ctr(&["images", "delete", SCHEDULER]);
    host.cut_power();
    host.ensure("").await.unwrap();
    host.assert_sound().await;
}
