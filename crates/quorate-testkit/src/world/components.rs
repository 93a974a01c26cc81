//! The components of a host, and their owner's edits.

use std::collections::BTreeSet;

use quorate_plan::{
    NodeName,
    observation::{Components, Package},
    spec::Packages,
    state,
};

use super::{
    World,
    act::{Applied, Effect, failed},
    gate::Contents,
    machine::Pod,
};

impl World {
    /// A line with the cgroup driver of each node.
    pub fn cgroup_drivers(&self) -> String {
        let drivers = self.machines.iter().filter_map(|(node, machine)| {
            let cgroup = machine.disk.components.as_ref()?.configured_for?;
            Some(format!("{node} {}", cgroup.driver()))
        });
        Vec::from_iter(drivers).join(", ") + "\n"
    }

    /// Changes these settings in a file that Quorate has written.
    ///
    /// # Panics
    /// If the host has no components.
    pub fn edit_file(&mut self, node: &NodeName, path: &str, settings: &[&str]) {
        let disk = &mut self.machine_mut(node).disk;
        let edited = match path.contains("quorate") {
            true => &mut disk.maintenance.edited,
            false => {
                &mut disk
                    .components
                    .as_mut()
                    .expect("a host with components")
                    .edited
            }
        };
        edited.insert(
            path.to_owned(),
            settings.iter().map(ToString::to_string).collect(),
        );
    }
}

impl Effect for state::Components {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let Self {
            bundle,
            runtime,
            packages,
            replaces,
        } = self;
        let machine = world.machine_mut(node);
        if !bundle.is_empty() && !machine.disk.bundles.contains(&bundle) {
            return Err(failed(format!("bundle {bundle} is not on the host")));
        }
        // Containers keep running when their runtime restarts, but meanwhile no component reports their state.
        for pod in machine.memory.pods.values_mut() {
            if *pod == Pod::Serving {
                *pod = Pod::Starting;
            }
        }
        let before = machine.disk.components.take();
        let drivers_differ =
            replaces.is_empty() && before.as_ref().is_some_and(|own| own.drivers_differ);
        let mut edited = before.map(|before| before.edited).unwrap_or_default();
        edited.retain(|path, _| !replaces.contains_key(path));
        if !replaces.is_empty() {
            machine.memory.crashing.remove("containerd");
        }
        machine.disk.components = Some(Components {
            bundle,
            differing: BTreeSet::new(),
            edited,
            drivers_differ,
            configured_for: Some(runtime.kind.cgroup),
            configuration: runtime.digest(packages.as_ref()),
            packages: packages.map(|packages| {
                let version = packages.version;
                let held = Package {
                    version,
                    held: true,
                };
                Packages::NAMES
                    .map(|name| (name.to_owned(), held.clone()))
                    .into()
            }),
        });
        machine.enable("containerd");
        Ok(())
    }
}

impl Effect for state::FilesReplaced {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let edited = &mut world.machine_mut(node).disk.maintenance.edited;
        edited.retain(|path, _| !self.files.contains_key(path));
        Ok(())
    }
}
