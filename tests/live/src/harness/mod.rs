//! What all scenarios work with: hosts, load, checks with independent tools. Start at [`stage`].

pub mod bare;
pub mod blocks;
pub mod chain;
pub mod computer;
pub mod disks;
pub mod evidence;
pub mod foreign;
pub mod go_module;
pub mod host_state;
pub mod images;
pub mod journals;
pub mod judge;
pub mod kill;
pub mod leaving_node;
pub mod leftovers;
pub mod load;
mod model;
pub mod node_setup;
pub mod owner_settings;
pub mod packages;
pub mod pages;
pub mod programs;
pub mod stage;
pub mod stock;
pub mod workload;
