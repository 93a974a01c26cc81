//! `quorate quickstart` without a bundle. A server on loopback has the programs of the chain's bundle, in the layout of the official release.

use std::{fs, net::Ipv4Addr, process::Command, time::Duration};

use anyhow::Result;

use super::readme;
use crate::{
    create::bring_up::healthy,
    harness::{
        packages::shell,
        stage::{Stage, finish, said},
    },
    servers::file_server::FileServer,
};

/// Copies the programs of the bundle `$0` to the working directory. Four of them are only in images.
const UNPACK: &str = r#"
cp "$0"/bin/kube{adm,let,ctl} .
for role in kube-{apiserver,controller-manager,scheduler,proxy}; do
    mkdir image; tar -C image -xf "$0/images/$role.tar"
    tar -xOf "$(ls -S image/blobs/sha256/* | sed -n 1p)" --wildcards "*usr/local/bin/$role" >"$role"
    rm -r image
done
for program in kube*; do sha256sum <"$program" | cut -c-64 >"$program.sha256"; done
"#;

pub(super) fn run(stage: &mut Stage) -> Result<()> {
    readme::expect_no_demo(stage)?;
    let version = stage.kubernetes().to_owned();
    let arch = if cfg!(target_arch = "x86_64") {
        "amd64"
    } else {
        "arm64"
    };
    let folder = format!("mirror/release/v{version}/bin/linux/{arch}");
    shell(
        stage,
        &format!("mkdir -p {folder}; cd {folder}{UNPACK}"),
        &stage.bundle,
    )?;
    let server = FileServer::start(stage.directory.join("mirror"), Ipv4Addr::LOCALHOST)?;
    let mirror = format!("http://{}", server.address);
    let quickstart = |version| {
        [
            "quickstart",
            "--no-drill",
            "--mirror",
            &mirror,
            "--kubernetes",
            version,
        ]
    };

    // In a user namespace without a mapping, root is nobody.
    let mut nobody = Command::new("unshare");
    stage.surroundings(
        nobody
            .arg("--user")
            .arg(&stage.quorate)
            .args(quickstart(&version)),
    );
    let text = said(&finish(&mut nobody)?);
    stage.check(
        "without root it says so, and starts nothing",
        text.contains("root") && !text.contains("$ quorate"),
    );

    let sum = stage.directory.join(&folder).join("kubelet.sha256");
    let right = fs::read(&sum)?;
    fs::write(&sum, "0".repeat(64))?;
    let output = stage.quorate(&quickstart(&version))?;
    stage.check(
        "a program with a wrong hash stops it",
        output.status.code() == Some(4) && said(&output).contains("changed or damaged"),
    );
    fs::write(sum, right)?;

    // There are no sources of that version, so its build ends at once.
    server.serve(None);
    let text = said(&stage.quorate(&quickstart("1.34.1"))?);
    stage.check(
        "without the server it turns to the build",
        text.matches("$ quorate bundle build").count() == 2,
    );
    server.serve(Some(stage.directory.join("mirror")));

    let file = stage.cluster("demo.yaml").display().to_string();
    let text = said(&stage.succeed(&quickstart(&version))?);
    stage.check(
        "it has downloaded Kubernetes",
        text.contains("kube-apiserver: fetched") && !text.contains("is compiled"),
    );
    healthy(stage, &file, Duration::from_secs(60))?;
    let text = said(&stage.succeed(&quickstart(&version))?);
    stage.check(
        "a second run uses that bundle",
        !text.contains("$ quorate bundle"),
    );
    Ok(())
}
