//! A simulated cluster that follows the rules of etcd and kubeadm. The planner, the guards and the runner are tested with it thousands of times a
//! minute, before they run on real hosts.
//!
//! Start at [`World`], a value that can be cloned, hashed and compared. [`World::report`] returns what a host reports. [`World::apply`] executes a
//! request, after the host has checked it with [`quorate_plan::admit()`] like every real host. [`World::tick`] advances what happens without a
//! request: processes start, learners catch up. Each event from outside (power, disks, the network) has a method. [`memory`] connects a world to the
//! runner's interfaces, in virtual time and with scripted faults. [`events`] are what happens to it in `tests/scripts`.
//!
//! The model checker has no planner of its own. Seeded bugs are wrappers in this crate, never switches in the production code.

pub mod cluster_file;
pub mod conform;
pub mod drive;
pub mod events;
pub mod fixture;
pub mod invariant;
pub mod inventory;
pub mod memory;
pub mod model;
pub mod render;
pub mod rng;
pub mod walk;
pub mod world;

pub use world::World;
