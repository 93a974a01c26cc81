//! What needs no hosts and no tests of cargo's: format, lints, licences, the Ansible collection. Start at [`Test::lints`].

use std::{path::PathBuf, process::Command};

use anyhow::Result;

use super::Test;
use crate::{
    build, dependencies,
    pypi::{Python, Tool},
    terraform,
};

/// One Ansible that the collection is tested with.
struct Ansible {
    tool: Tool,
    /// The environment variable with its path for live tests.
    variable: &'static str,
}

impl Ansible {
    /// One of its programs, in the copy of the collection.
    fn command(&self, name: &str) -> Command {
        let (target, bin) = (build::target_directory(), self.tool.place().join("bin"));
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(bin.join(name));
        command
            .current_dir(collection())
            .env("PATH", format!("{}:{path}", bin.display()))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("ANSIBLE_HOME", target.join("ansible-home"))
            .env("ANSIBLE_COLLECTIONS_PATH", target.join("collections"));
        command
    }
}

/// The copy of the collection.
fn collection() -> PathBuf {
    build::target_directory().join("collections/ansible_collections/quorate/cluster")
}

/// The collection's tests in the main tier: the plugins, and the rounds that all playbooks share. Each play takes several seconds.
const MAIN_TIER_TESTS: [&str; 5] = [
    "tests/unit/test_hosts.py",
    "tests/unit/test_node.py",
    "tests/unit/test_site.py::test_rounds_are_handed_over_one_after_another",
    "tests/unit/test_site.py::test_requests_are_in_no_record",
    "tests/unit/test_site.py::test_a_refusal_ends_the_play_for_all_and_keeps_the_fence",
];

/// What `ansible-test sanity` checks with nothing but itself. Its other tests download what they need from their makers' own host.
const SANITY: &[&str] = &[
    "action-plugin-docs",
    "empty-init",
    "line-endings",
    "no-assert",
    "no-get-exception",
    "no-illegal-filenames",
    "no-smart-quotes",
    "replace-urlopen",
    "shebang",
    "symlinks",
    "use-argspec-type-path",
    "use-compat-six",
];

/// The newest, with the lint; and the oldest that is promised, which is the one Debian 12 has as a package.
const ANSIBLES: [Ansible; 2] = [
    Ansible {
        tool: Tool {
            folder: "ansible",
            packages: "ansible-core==2.22.1 ansible-lint==26.11.1 pytest==9.2.0 pytest-xdist==3.9.0",
            python: Python::Current,
        },
        variable: "QUORATE_ANSIBLE",
    },
    Ansible {
        tool: Tool {
            folder: "ansible-oldest",
            packages: "ansible-core==2.14.18 pytest==9.2.0 pytest-xdist==3.9.0",
            python: Python::System,
        },
        variable: "QUORATE_ANSIBLE_OLDEST",
    },
];

impl Test<'_> {
    /// What needs no machine: format, lints, licences.
    pub(super) fn lints(&mut self) -> Result<()> {
        self.progress
            .run("Format", &mut build::cargo(&["fmt", "--all", "--check"]))?;
        let lints = [
            "clippy",
            "--workspace",
            "--all-targets",
            "--locked",
            "--",
            "-D",
            "warnings",
        ];
        self.progress.build("Lints", &mut build::cargo(&lints))?;
        self.licences()?;
        self.python()?;
        self.go()?;
        self.shell()?;
        self.terraform(terraform::Tier::Quick)?;
        self.collection()
    }

    /// The Ansible collection: its lint with the strictest profile, and the tests of its plugins.
    fn collection(&mut self) -> Result<()> {
        let newest = &ANSIBLES[0];
        if !self.install(newest)? {
            return Ok(());
        }
        self.copy_collection()?;
        self.progress.run(
            "Lint of the Ansible collection",
            newest
                .command("ansible-lint")
                .args(["--offline", "--nocolor"]),
        )?;
        let sanity = SANITY.iter().flat_map(|test| ["--test", test]);
        self.progress.run(
            "Sanity of the Ansible collection",
            newest
                .command("ansible-test")
                .arg("sanity")
                .args(sanity)
                .env("HOME", build::target_directory().join("ansible-home")),
        )?;
        self.tally.add(2, 0, 0);
        self.pytest(newest, &MAIN_TIER_TESTS)
    }

    /// All tests of the collection, which need no hosts, with each Ansible.
    pub(super) fn whole_collection(&mut self) -> Result<()> {
        if self.ansibles()?.is_none() {
            return Ok(());
        }
        self.copy_collection()?;
        ANSIBLES
            .iter()
            .try_for_each(|ansible| self.pytest(ansible, &["tests/unit"]))
    }

    /// Ansible knows a collection by the folders above it, and follows no link to it. `ansible-test` checks only what Git has, and Git has nothing
    /// below the target directory: so it is a repository of its own.
    fn copy_collection(&mut self) -> Result<()> {
        let script = r#"rm -rf "$0" && mkdir -p "$0" && cp -r "$1/." "$0" && cd "$0" && git init --quiet && git add --all"#;
        let mut copy = Command::new("sh");
        copy.args(["-c", script])
            .args([collection(), build::root().join("ansible")]);
        self.progress.run("Copy the Ansible collection", &mut copy)
    }

    fn pytest(&mut self, ansible: &Ansible, tests: &[&str]) -> Result<()> {
        let name = ansible.tool.name();
        self.progress.run(
            &format!("Tests of the Ansible collection with {name}"),
            ansible
                .command("pytest")
                .args("-q -p no:cacheprovider -n 2 --dist worksteal".split(' '))
                .args(tests)
                .env("QUORATE_GUIDE", build::root().join("docs/guide")),
        )?;
        self.tally.add(1, 0, 0);
        Ok(())
    }

    /// Installs every Ansible, and returns the environment variables with their paths. `None`: one cannot be had here, which was said.
    pub(super) fn ansibles(&mut self) -> Result<Option<[(&'static str, PathBuf); 2]>> {
        for ansible in &ANSIBLES {
            if !self.install(ansible)? {
                return Ok(None);
            }
        }
        Ok(Some(ANSIBLES.map(|one| (one.variable, one.tool.place()))))
    }

    /// `false`: it cannot be had here, which was said.
    fn install(&mut self, ansible: &Ansible) -> Result<bool> {
        match ansible.tool.install(&mut self.progress) {
            Ok(()) => Ok(true),
            Err(error) if self.ci => Err(error),
            Err(error) => {
                self.skip(format!("the Ansible collection: {error:#}"));
                Ok(false)
            }
        }
    }

    /// Licences, bans and sources of every dependency.
    fn licences(&mut self) -> Result<()> {
        if let Err(error) = dependencies::DENY.install(&mut self.progress) {
            if self.ci {
                return Err(error);
            }
            self.progress.skip("Licences, bans and sources", "skipped");
            self.skip(format!("licences, bans and sources: {error:#}"));
            return Ok(());
        }
        self.progress.run(
            "Licences, bans and sources",
            &mut dependencies::deny(&["--offline", "check", "licenses", "bans", "sources"]),
        )?;
        self.tally.add(1, 0, 0);
        Ok(())
    }
}
