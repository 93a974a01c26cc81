//! The monitor and the shared metrics of simulated hosts. Only their settings are simulated.

use quorate_plan::{NodeName, observation::Monitor, state};

use super::{
    World,
    act::{Applied, Effect},
    gate::Contents,
};

impl Effect for state::Monitored {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        let monitor = |settings| {
            Box::new(Monitor {
                settings,
                binary: self.binary,
                idle_s: 0,
                failures: [].into(),
            })
        };
        world.machine_mut(node).disk.maintenance.monitor = self.settings.map(monitor);
        Ok(())
    }
}

impl Effect for state::MetricsShared {
    fn apply(self, world: &mut World, node: &NodeName, _given: Option<Contents>) -> Applied {
        world.machine_mut(node).disk.maintenance.shared_metrics = self.metrics.map(Box::new);
        Ok(())
    }
}
