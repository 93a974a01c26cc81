//! Three control-plane nodes with node_exporter, and a worker with Prometheus and Alertmanager. Start at [`Cluster::create`].

use std::{
    fs::{self, File},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde_json::Value;

use super::receiver::Receiver;
use crate::harness::{
    bare::Bare,
    images::unpack_package,
    programs::{finish_with, shell},
    stage::{Stage, said},
};

pub const NAME: &str = "live-monitor";
pub const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
pub const NETWORK: &str = "172.31.187.";

/// The time in which an operator has to know.
pub const WITHIN: Duration = Duration::from_secs(300);

pub struct Cluster {
    pub file: String,
    pub hosts: Bare,
    pub receiver: Receiver,
}

impl Cluster {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        let file = stage.local_cluster(NAME, &format!("{NETWORK}0/24"), 3, 1)?;
        let text = fs::read_to_string(&file)?
            .replace("{ on: hosts, count: 1 }", "{ on: controlPlane }")
            .replace("backups: false\n", "");
        fs::write(&file, &text)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        let own = Self {
            file,
            hosts: Bare::open(NAME)?,
            receiver: Receiver::start(format!("{NETWORK}1").parse()?)?,
        };
        let has_timer = |node| {
            own.hosts
                .holds(node, "systemctl is-active quorate-monitor.timer")
        };
        stage.check(
            "a new cluster has the monitor",
            CONTROL_PLANE.into_iter().all(has_timer),
        );

        for name in ["heartbeat", "webhook"] {
            fs::write(stage.directory.join(name), own.receiver.url(name) + "\r\n")?;
        }
        let monitoring = format!(
            "monitoring: {{ heartbeatUrlFile: heartbeat, webhookUrlFile: webhook, metricsFrom: [{NETWORK}101] }}\n"
        );
        fs::write(&own.file, text + &monitoring)?;
        stage.succeed(&["apply", "--yes", "-f", &own.file])?;
        for package in [
            "prometheus",
            "prometheus-node-exporter",
            "prometheus-alertmanager",
        ] {
            unpack_package(stage, package)?;
        }
        for node in CONTROL_PLANE {
            own.export(stage, node)?;
        }
        own.start_prometheus(stage)?;
        own.await_health(stage);
        Ok(own)
    }

    /// Copies files of the chain's directory to the same places on a host.
    pub fn copy(&self, stage: &Stage, host: &str, files: &str) -> Result<()> {
        shell(stage, &format!("tar cf files.tar {files}"))?;
        let mut tar = stage.command(&[
            "local",
            "ssh",
            host,
            "-f",
            &self.file,
            "--",
            "tar xf - -C /",
        ]);
        let output = finish_with(
            &mut tar,
            File::open(stage.directory.join("files.tar"))?.into(),
        )?;
        ensure!(output.status.success(), "{}", said(&output));
        Ok(())
    }

    fn serve(&self, host: &str, name: &str, command: &str) -> Result<()> {
        let unit = format!(
            "[Service]\nExecStart={command}\nRestart=always\n[Install]\nWantedBy=multi-user.target\n"
        );
        self.hosts.run(host, &format!("echo '{unit}' >/etc/systemd/system/{name}.service; systemctl enable --now {name}; sync")).map(drop)
    }

    /// Debian's build has the collector's directory as its default.
    fn export(&self, stage: &Stage, node: &str) -> Result<()> {
        self.copy(stage, node, "usr/bin/prometheus-node-exporter")?;
        self.hosts
            .run(node, "mkdir -p /var/lib/prometheus/node-exporter")?;
        self.serve(node, "exporter", "/usr/bin/setpriv --reuid nobody /usr/bin/prometheus-node-exporter --collector.disable-defaults --collector.textfile")
    }

    /// It reads the components' metrics as kube-prometheus-stack does: at the nodes' addresses, and those with TLS with a token.
    fn start_prometheus(&self, stage: &Stage) -> Result<()> {
        let token = self.hosts.run(
            "cp-1",
            "export KUBECONFIG=/etc/kubernetes/admin.conf; kubectl create sa prometheus >&2
             kubectl create clusterrolebinding prometheus --clusterrole system:monitoring --serviceaccount default:prometheus >&2
             kubectl create token prometheus --duration 3h",
        )?;
        let job = |name: &str, port: u16, numbers: &[u8], more: &str| {
            let targets = Vec::from_iter(
                numbers
                    .iter()
                    .map(|number| format!("{NETWORK}{number}:{port}")),
            );
            format!(
                "  - {{ job_name: {name}, static_configs: [{{ targets: {targets:?} }}], {more} }}\n"
            )
        };
        let tls = format!(
            "scheme: https, tls_config: {{ insecure_skip_verify: true }}, authorization: {{ credentials: {} }}",
            token.trim()
        );
        let jobs = [
            job("node", 9100, &[11, 12, 13], ""),
            job("etcd", 2381, &[11, 12, 13], ""),
            job("controller-manager", 10257, &[11, 12, 13], &tls),
            job("scheduler", 10259, &[11, 12, 13], &tls),
            job("proxy", 10249, &[11, 12, 13, 101], ""),
        ];
        let prometheus = format!(
            "global: {{ scrape_interval: 30s, evaluation_interval: 15s }}\nrule_files: [control-plane.yaml]\n\
             alerting: {{ alertmanagers: [{{ static_configs: [{{ targets: ['127.0.0.1:9093'] }}] }}] }}\nscrape_configs:\n{}",
            jobs.concat()
        );
        let alertmanager = format!(
            "route: {{ receiver: own, group_by: [alertname], group_interval: 30s }}\nreceivers: [{{ name: own, webhook_configs: [{{ url: '{}' }}] }}]\n",
            self.receiver.url("alertmanager")
        );
        let folder = stage.directory.join("srv");
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("prometheus.yaml"), prometheus)?;
        fs::write(folder.join("alertmanager.yaml"), alertmanager)?;
        fs::copy(
            "monitoring/control-plane.yaml",
            folder.join("control-plane.yaml"),
        )?;
        self.copy(
            stage,
            "w-1",
            "srv/* usr/bin/prometheus usr/bin/prometheus-alertmanager usr/share/prometheus",
        )?;
        self.serve("w-1", "alertmanager", "/usr/bin/prometheus-alertmanager --config.file /srv/alertmanager.yaml --storage.path /srv/alerts --cluster.listen-address=")?;
        self.serve("w-1", "prometheus", "/usr/bin/prometheus --config.file /srv/prometheus.yaml --storage.tsdb.path /srv/series")
    }

    /// The values that Prometheus returns for an expression.
    pub fn query(&self, expression: &str) -> Result<Vec<f64>> {
        let answer = self.hosts.run(
            "w-1",
            &format!("curl -sSf 127.0.0.1:9090/api/v1/query --data-urlencode 'query={expression}'"),
        )?;
        let answer: Value = serde_json::from_str(&answer)?;
        let samples = answer["data"]["result"].as_array().into_iter().flatten();
        Ok(samples
            .filter_map(|one| one["value"][1].as_str()?.parse().ok())
            .collect())
    }

    /// Waits until an expression has exactly this value.
    pub fn await_value(&self, stage: &mut Stage, expression: &str, value: f64) -> bool {
        stage.wait(&format!("`{expression}` is {value}"), WITHIN, |_| {
            std::thread::sleep(Duration::from_secs(2));
            self.query(expression).is_ok_and(|values| values == [value])
        })
    }

    /// Waits until all nodes say healthy, and the heartbeat is called.
    pub fn await_health(&self, stage: &mut Stage) {
        let began = Instant::now();
        if !self.await_value(stage, r#"sum(quorate_verdict{verdict="healthy"})"#, 3.0) {
            self.show(stage);
        }
        stage.wait("the heartbeat is called", WITHIN, |_| {
            !self.receiver.calls("heartbeat", began).is_empty()
        });
    }

    /// Prints what the monitors have logged.
    pub fn show(&self, stage: &Stage) {
        for node in CONTROL_PLANE {
            stage.say(
                &self
                    .hosts
                    .run(node, "journalctl -u quorate-monitor -n 20 --no-pager")
                    .unwrap_or_default(),
            );
        }
    }
}
