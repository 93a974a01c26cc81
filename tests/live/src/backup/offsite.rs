//! The nodes upload their scheduled backups with a key that can only write, and one of those restores the cluster. moto stands in for S3, and
//! checks the nodes' signatures and permissions.

use std::{
    ffi::OsStr,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use super::{
    archives::SERVICE,
    cluster::{BRIDGE, Cluster, NAME, stored_on},
    copies,
    restore::{NODES, restored, write},
};
use crate::harness::{
    bare::Bare,
    pages::{self, Reading},
    stage::{Stage, said},
};

/// The place in the guide.
const PLACE: &str = "s3://backups/prod";

/// Starts moto with a bucket and two users, and prints its URL and their keys. After a line of input it stops checking requests and prints again.
const MOTO: &str = r#"
import json, logging, sys, urllib.request
import boto3
from moto.server import ThreadedMotoServer

logging.getLogger("werkzeug").setLevel(logging.ERROR)
server = ThreadedMotoServer(sys.argv[1], 0, verbose=False)
server.start()
url = "http://%s:%d" % server.get_host_and_port()
session = boto3.Session("setup", "setup", region_name="us-east-1")
session.client("s3", endpoint_url=url).create_bucket(Bucket="backups")
iam, out = session.client("iam", endpoint_url=url), {"url": url}
for user, actions, resource in [
    ("node", ["s3:PutObject", "s3:AbortMultipartUpload"], "arn:aws:s3:::backups/prod/*"),
    ("operator", ["s3:*"], "*"),
]:
    iam.create_user(UserName=user)
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": resource}]}
    iam.put_user_policy(UserName=user, PolicyName=user, PolicyDocument=json.dumps(policy))
    key = iam.create_access_key(UserName=user)["AccessKey"]
    out[user] = "[default]\naws_access_key_id = %(AccessKeyId)s\naws_secret_access_key = %(SecretAccessKey)s\n" % key
for unchecked in [b"0", b"inf"]:
    urllib.request.urlopen(urllib.request.Request(url + "/moto-api/reset-auth", unchecked, {"Content-Type": "text/plain"}))
    print(json.dumps(out), flush=True)
    sys.stdin.readline()
"#;

struct Moto(Child);

impl Moto {
    fn start() -> Result<(Self, Value)> {
        let python = std::env::var_os("QUORATE_MOTO_PYTHON").context("moto is not installed")?;
        let child = Command::new(python)
            .args(["-c", MOTO, BRIDGE])
            .env("no_proxy", BRIDGE)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut moto = Self(child.context("failed to start moto")?);
        let found = moto.line()?;
        Ok((moto, found))
    }

    fn line(&mut self) -> Result<Value> {
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().context("it is piped")?).read_line(&mut line)?;
        serde_json::from_str(&line).context("moto has ended")
    }

    /// Freezes it with `STOP`, or lets it continue with `CONT`.
    fn signal(&self, name: &str) -> Result<()> {
        let pid = self.0.id().to_string();
        let status = Command::new("sh")
            .args(["-c", "kill -s $0 $1", name, &pid])
            .status()?;
        anyhow::ensure!(status.success(), "moto has ended");
        Ok(())
    }

    /// moto rejects the signature of every list whose prefix has a slash, also that of AWS's own SDK.
    fn stop_checking(&mut self) -> Result<()> {
        writeln!(self.0.stdin.as_mut().context("it is piped")?)?;
        self.line().map(drop)
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        let _it_has_ended_already = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Adds a bucket to the schedule, and removes it at the end.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (file, hosts) = (cluster.file.as_str(), &cluster.hosts);
    let base = fs::read_to_string(file)?;
    let (mut moto, found) = Moto::start()?;
    let text = |key: &str| found[key].as_str().context("moto prints it");
    let url = text("url")?;
    for node in NODES {
        let keys = text("node")?;
        hosts.run(
            node,
            &format!("umask 077; mkdir /root/.aws; echo '{keys}' >/root/.aws/credentials"),
        )?;
    }
    let credentials = stage.directory.join("credentials");
    fs::write(&credentials, text("operator")?)?;
    stage.set("AWS_SHARED_CREDENTIALS_FILE", credentials.as_os_str());
    for (name, value) in [
        ("AWS_ENDPOINT_URL_S3", url),
        ("AWS_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("NO_PROXY", BRIDGE),
    ] {
        stage.set(name, OsStr::new(value));
    }
    let upload_to = |place| {
        fs::write(
            file,
            format!("{base}backups:\n  s3: {place}?endpoint={url}\n"),
        )
    };

    upload_to("s3://backups/other")?;
    let denied = stage.quorate(&["apply", "--yes", "-f", file])?;
    stage.check_eq(
        "a denied upload degrades the cluster",
        &denied.status.code(),
        &Some(10),
    );
    stage.check(
        "and is named",
        said(&denied).contains("was not uploaded: Server returned non-2xx status code: 403"),
    );
    upload_to(PLACE)?;
    stage.succeed(&["apply", "--yes", "-f", file])?;
    // The model does not know of the failed upload that follows.
    stage.tell(NAME, Happened::ByHand);
    copies::uploaded(stage, hosts, file, &NODES)?;
    moto.stop_checking()?;
    let places = in_the_bucket(stage, file)?;
    stage.check(
        &format!("each node has uploaded a backup: {places:?}"),
        places.len() >= NODES.len() && places.iter().all(|place| place == "s3://backups"),
    );

    stalled(stage, hosts, &moto, file)?;

    let fetched = stage.succeed(&[
        "backup", "fetch", "--s3", PLACE, "--dir", "fetched", "-f", file,
    ])?;
    let backup = String::from_utf8(fetched.stdout)?.trim().to_owned();
    let (directory, programs) = (
        stage.directory.clone(),
        stage.bundle.join("bin").display().to_string(),
    );
    let reading = Reading {
        words: &[
            ("cluster.yaml", file),
            ("FILE", &backup),
            ("DIR", &programs),
        ],
        directory: &directory,
        after: &|_, _| Ok(()),
    };
    pages::run(stage, "offsite", &reading)?;
    let left = fs::read_dir(directory.join("state/quorate"))?.flatten();
    let left = left.filter(|entry| entry.file_name().to_string_lossy().starts_with("private-"));
    stage.check_eq("the test restore leaves no plaintext", &left.count(), &0);
    stage.succeed(&["backup", "prune", "--keep", "2", "--s3", PLACE, "-f", file])?;
    let places = in_the_bucket(stage, file)?;
    stage.check_eq("pruning keeps two", &places.len(), &2);

    let newer = write(stage, "newer")?;
    stage.succeed(&["restore", &backup, "--yes", "-f", file])?;
    // The model does not know a restored cluster.
    stage.tell(NAME, Happened::ByHand);
    restored(stage, &cluster.token, newer, 2)?;

    // The hosts of later scenarios have no credentials, and moto ends here.
    fs::write(file, &base)?;
    stage.succeed(&["backup", "schedule", "--no-s3", "--yes", "-f", file])?;
    Ok(())
}

/// The places of the backups in the bucket. The folder `none` does not exist, so those on this machine are left out.
fn in_the_bucket(stage: &mut Stage, file: &str) -> Result<Vec<String>> {
    stored_on(
        stage,
        &["--local", "--dir", "none", "--s3", PLACE, "-f", file],
    )
}

/// The storage does not respond. One upload is killed meanwhile, and the next one waits until the storage is back.
fn stalled(stage: &mut Stage, hosts: &Bare, moto: &Moto, file: &str) -> Result<()> {
    const STALL_S: u32 = 20;
    let uploads = |stage: &mut Stage| in_the_bucket(stage, file).map(|places| places.len());
    let start = format!(
        "systemctl start --no-block {SERVICE}
         timeout 120 sh -c 'until ss -Htnp state established dst {BRIDGE} | grep -q quorate; do sleep 0.1; done'"
    );
    let state = format!("systemctl show -P ActiveState {SERVICE}");
    let result = format!(
        "timeout 120 sh -c 'until {state} | grep -qx -e failed -e inactive; do sleep 0.1; done'; {state}"
    );
    let before = uploads(stage)?;
    for (what, meanwhile, ends, more) in [
        (
            "a killed upload fails, and leaves no backup in the bucket",
            format!("systemctl kill --kill-whom main --signal KILL {SERVICE}"),
            "failed",
            0,
        ),
        (
            "an upload waits for slow storage",
            format!("sleep {STALL_S}; {state} | grep -x activating"),
            "inactive",
            1,
        ),
    ] {
        moto.signal("STOP")?;
        let stalled = hosts.run("cp-3", &format!("{start}; {meanwhile}"));
        moto.signal("CONT")?;
        stalled?;
        let seen = (hosts.run("cp-3", &result)?, uploads(stage)?);
        stage.check_eq(what, &(seen.0.trim(), seen.1), &(ends, before + more));
    }
    Ok(())
}
