//! Debian with the kernel of its cloud image and enforcing SELinux, emulated by QEMU, on a bridge for test hosts. Start at [`Guest::make`].

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::harness::{
    bare::Bare,
    images, pages,
    programs::shell,
    stage::{Stage, finish, said},
};

pub const NAME: &str = "live-guest";
pub const ADDRESS: &str = "172.31.144.11";

/// The program in the guest, for its shell.
pub const QUORATE: &str = "/var/lib/quorate/bin/quorate-*";

const PACKAGES: &str = "linux-image-cloud-amd64 initramfs-tools udev selinux-policy-default policycoreutils debootstrap systemd-container";

/// The kernel removes it when QEMU ends.
const TAP: &str = "quorate-guest";

const BOOTS_WITHIN: Duration = Duration::from_secs(400);

/// It loses power when this is dropped, and with that all writes that it has not synced.
pub struct Guest(Child);

impl Guest {
    /// Creates the bridge and the disk, and boots.
    pub fn make(stage: &mut Stage) -> Result<Self> {
        Bare::make(stage, NAME, "172.31.144.0/24", &[])?;
        let base = images::base()?;
        images::packages(stage, &base, &Vec::from_iter(PACKAGES.split(' ')))?;
        let mut script = Command::new("sh");
        stage.surroundings(
            script
                .arg(pages::root().join("tests/live/src/release/guest.sh"))
                .args([&base, &stage.quorate, &stage.bundle])
                .arg(ADDRESS),
        );
        let made = finish(&mut script)?;
        ensure!(
            made.status.success(),
            "the disk is not made: {}",
            said(&made)
        );
        Self::boot(stage)
    }

    pub fn boot(stage: &mut Stage) -> Result<Self> {
        let options = format!(
            "-machine pc -accel tcg,thread=multi -cpu Westmere -smp 2 -m 4096 -nodefaults -display none -serial file:guest.console \
             -kernel guest.kernel -initrd guest.initrd -drive file=guest.img,format=raw,if=virtio,cache=unsafe -device virtio-rng-pci \
             -netdev tap,id=n,ifname={TAP},script=no,downscript=no -device virtio-net-pci,netdev=n,romfile= -append"
        );
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(options.split(' ')).arg("root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off nowatchdog security=selinux enforcing=1");
        stage.surroundings(&mut qemu);
        let guest = Self(qemu.spawn().context("failed to start QEMU")?);
        let attach = format!(
            "ip link set {TAP} up master $(ip -o address show to 172.31.144.1 | cut -d' ' -f2)"
        );
        ensure!(stage.wait(
            "the guest is on the bridge",
            Duration::from_secs(30),
            |stage| shell(stage, &attach).is_ok()
        ));
        booted(stage, "true")?;
        Ok(guest)
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let _it_has_ended_already = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Waits until the guest has booted, and a condition holds there.
pub fn booted(stage: &mut Stage, condition: &str) -> Result<()> {
    let script = format!("{condition}; systemctl is-active multi-user.target");
    let is_up = stage.wait("the guest boots", BOOTS_WITHIN, |stage| {
        run(stage, &script).is_ok()
    });
    ensure!(is_up, "{}", shell(stage, "tail -n 40 guest.console")?);
    Ok(())
}

fn ssh(stage: &Stage, script: &str) -> Command {
    let options = "-F none -i guest.key -l root -oBatchMode=yes -oConnectTimeout=30 -oServerAliveInterval=30 -oUserKnownHostsFile=guest.known -oKexAlgorithms=curve25519-sha256";
    let mut ssh = Command::new("ssh");
    stage.surroundings(
        ssh.args(options.split(' '))
            .args([ADDRESS, "set -e;", script]),
    );
    ssh
}

/// Runs a shell script in the guest, and returns its output.
pub fn run(stage: &Stage, script: &str) -> Result<String> {
    let output = finish(&mut ssh(stage, script))?;
    ensure!(
        output.status.success(),
        "`{script}` failed: {}",
        said(&output)
    );
    Ok(String::from_utf8(output.stdout)?)
}

/// Sends calls to `quorate node serve`, as the operator's machine does. Each has to succeed.
pub fn call(stage: &Stage, calls: &[Value]) -> Result<()> {
    let mut ssh = ssh(stage, &format!("{QUORATE} --timeout-scale 5 node serve"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let (mut input, output) = ssh
        .stdin
        .take()
        .zip(ssh.stdout.take())
        .context("ssh has pipes")?;
    let mut output = BufReader::new(output);
    output.read_line(&mut String::new())?;
    let result = calls.iter().try_for_each(|call| {
        let text = call.to_string();
        input.write_all(&[&u32::try_from(text.len())?.to_be_bytes(), text.as_bytes()].concat())?;
        loop {
            let mut length = [0; 4];
            output.read_exact(&mut length)?;
            let answer: Value =
                serde_json::from_reader((&mut output).take(u32::from_be_bytes(length).into()))?;
            if answer.get("outcome").or(answer.get("claimed")).is_some() {
                return Ok(());
            }
            stage.say(
                &answer
                    .get("progress")
                    .with_context(|| answer.to_string())?
                    .to_string(),
            );
        }
    });
    drop(input);
    ssh.wait()?;
    result
}
